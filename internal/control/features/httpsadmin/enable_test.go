package httpsadmin

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

type request = skepv1.EnableHTTPSRequest

func list(values ...string) *skepv1.EnableHTTPSRequest_Values {
	return &skepv1.EnableHTTPSRequest_Values{Values: values}
}

func newServer(t *testing.T, objects ...model.Object) (*Server, *ops.Ops, *replica.Memory) {
	t.Helper()
	o, state := fixture.NewOps(t, nil, append(objects, fixture.Cluster(), fixture.Overlay("net", "net"))...)
	return New(state, rand.Reader), o, state
}

func enable(t *testing.T, h *Server, req *request) *skepv1.EnableHTTPSResponse {
	t.Helper()
	resp, err := h.EnableHTTPS(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

func wantError(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if status.Code(err) != code || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want %s with %q", err, code, text)
	}
}

func routed(name, host string) *api.Service {
	return fixture.Service(name, name, fixture.WithLabel(routes.Label, host), func(s *api.ServiceSpec) {
		s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "net"}}
	})
}

func TestEnableChangesOnlyWhatIsGiven(t *testing.T) {
	h, o, state := newServer(t, fixture.Node("n1", api.NodeRole_MANAGER, api.NodeStatus_READY))
	first := &request{
		HttpsPort: new(uint32(8443)), TrustedProxies: list("10.0.0.1"), Directory: new("https://ca.example/dir"), Profile: new("short"),
		Eab: new("id:ZWFiLXNlY3JldA=="), DnsServer: new("2001:db8::53"), Tsig: new("skep:dHNpZy1zZWNyZXQ="),
	}
	if w := enable(t, h, first).GetWarnings(); len(w) != 1 || !strings.Contains(w[0], "hostn1") {
		t.Errorf("the warnings %q do not name the node without a router", w)
	}
	keys := certs.Keys().Get(state.View())
	want := &skepv1.HTTPSSettings{
		Enabled: true, HttpPort: 80, HttpsPort: 8443, TrustedProxies: []string{"10.0.0.1/32"}, ProxyProtocol: true,
		TrustedHeaders: []string{"x-forwarded-proto"}, OnErrors: "fail",
		Acme: &skepv1.ACMESettings{
			Directory: "https://ca.example/dir", Profile: "short", EabKeyId: "id",
			DnsServer: "[2001:db8::53]:53", TsigName: "skep", TsigAlgorithm: "hmac-sha256",
		},
	}
	if diff := cmp.Diff(want, enable(t, h, &request{ProxyProtocol: new(true)}).GetSettings(), protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
	if string(keys.GetEabKey()) != "eab-secret" || !proto.Equal(keys, certs.Keys().Get(state.View())) {
		t.Error("the keys were not stored, or have changed")
	}

	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return certs.Records().Put(tx, rand.Reader, "a.test", &skepv1.HostCertificate{Current: &skepv1.HostCertificate_Issued{Key: keys.GetLocalKey()}})
	}); err != nil {
		t.Fatal(err)
	}
	resources, err := o.ListResources(t.Context(), new(api.ListResourcesRequest))
	if err != nil {
		t.Fatal(err)
	}
	shown := append(bytes.Join(fixture.Encoded(t, resources.GetResources()...), nil), redact.Describe(first)...)
	for _, secret := range []string{"PRIVATE KEY", "eab-secret", "tsig-secret", "ZWFi", "dHNp"} {
		if bytes.Contains(shown, []byte(secret)) {
			t.Errorf("the API or the audit log shows %q", secret)
		}
	}

	want.HttpsPort, want.Acme = 443, &skepv1.ACMESettings{Directory: certs.LetsEncrypt}
	got := enable(t, h, &request{HttpsPort: new(uint32(0)), Directory: new(""), DnsServer: new("")}).GetSettings()
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" || certs.Keys().Get(state.View()).GetEabKey() != nil {
		t.Errorf("after restoring the defaults, the external account is left, or: %s", diff)
	}
}

func TestEnableRefusesBadSettings(t *testing.T) {
	h, _, state := newServer(t)
	for want, req := range map[string]*request{
		"--constraint":              {Constraints: list("edge")},
		"two different ports":       {HttpPort: new(uint32(443))},
		"from 1 to 65535":           {HttpsPort: new(uint32(70000))},
		"reserved for cluster":      {HttpsPort: new(uint32(2377))},
		"--trusted-proxy:":          {TrustedProxies: list("proxy.example.com")},
		"only from trusted proxies": {ProxyProtocol: new(true)},
		"--acme must":               {Directory: new("http://ca.example/dir")},
		"--acme-root":               {Root: []byte("not PEM")},
		"--eab must":                {Eab: new("c2VjcmV0")},
		"--email":                   {Email: new("ops")},
		"needs a private authority": {Internal: new(true)},
		"--resolver":                {Resolver: new("192.0.2.1:dns")},
		"need each other":           {DnsServer: new("ns1.example.com")},
		"--dns-tsig must":           {DnsServer: new("ns1.example.com"), Tsig: new("hmac-md5:skep:c2VjcmV0")},
		"are alternatives":          {DnsServer: new("ns1.example.com"), DnsJob: new("hook")},
		"service hook does not":     {DnsJob: new("hook")},
	} {
		if _, err := h.EnableHTTPS(t.Context(), req); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "c2Vj") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if routes.Settings().Get(state.View()) != nil {
		t.Error("a refused request was stored")
	}
}

func TestPortsAreReserved(t *testing.T) {
	publish := func(port uint32) func(*api.ServiceSpec) {
		return fixture.WithPorts(fixture.Port(api.PortConfig_HOST, port, 80))
	}
	h, o, _ := newServer(t, fixture.Service("s1", "traefik", publish(80)), routed("web", "shop.test"))
	_, err := h.EnableHTTPS(t.Context(), new(request))
	wantError(t, err, codes.FailedPrecondition, "port 80/tcp is published by service traefik")
	enable(t, h, &request{HttpPort: new(uint32(8080))})
	create := &api.CreateServiceRequest{Spec: fixture.Spec("nginx", publish(443))}
	_, err = o.CreateService(t.Context(), create)
	wantError(t, err, codes.InvalidArgument, "port 443/tcp is reserved for the HTTPS router")

	_, err = h.DisableHTTPS(t.Context(), new(skepv1.DisableHTTPSRequest))
	wantError(t, err, codes.FailedPrecondition, "the router serves service web")
	_, err = h.DisableHTTPS(t.Context(), &skepv1.DisableHTTPSRequest{Force: true})
	if err == nil {
		_, err = o.CreateService(t.Context(), create)
	}
	if err != nil {
		t.Fatal(err)
	}
	_, err = h.EnableHTTPS(t.Context(), new(request))
	wantError(t, err, codes.FailedPrecondition, "port 443/tcp is published by service nginx")
}

func TestLargeSwarmNeedsConstraint(t *testing.T) {
	var nodes []model.Object
	for i := range 33 {
		nodes = append(nodes, fixture.Node(fmt.Sprint(i), api.NodeRole_WORKER, api.NodeStatus_READY))
	}
	h, _, _ := newServer(t, nodes...)
	_, err := h.EnableHTTPS(t.Context(), new(request))
	wantError(t, err, codes.FailedPrecondition, "33 nodes")
	if w := enable(t, h, &request{Constraints: list("node.labels.edge==true")}).GetWarnings(); len(w) != 1 || !strings.Contains(w[0], "no node matches") {
		t.Errorf("the warnings are %q", w)
	}
	_, err = h.EnableHTTPS(t.Context(), &request{Constraints: list()})
	wantError(t, err, codes.FailedPrecondition, "33 nodes")
}

func TestTrustedHeadersAndErrors(t *testing.T) {
	h, _, state := newServer(t)
	enable(t, h, new(request))
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, TrustedProxies: []string{"10.0.0.1/32"}})
	}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		req  *request
		want string
	}{
		{&request{TrustedProxies: list("10.0.0.2")}, "[] fail"},
		{&request{TrustedHeaders: list("X-Forwarded-Host"), OnErrors: new("ignore")}, "[x-forwarded-host x-forwarded-proto] ignore"},
		{&request{TrustedHeaders: list("all")}, "[] ignore"},
		{&request{TrustedHeaders: list(), OnErrors: new("")}, "[x-forwarded-proto] fail"},
	} {
		s := enable(t, h, c.req).GetSettings()
		if got := fmt.Sprint(s.GetTrustedHeaders(), " ", s.GetOnErrors()); got != c.want {
			t.Errorf("after %v: %q, want %q", c.req, got, c.want)
		}
	}
	_, err := h.EnableHTTPS(t.Context(), &request{TrustedHeaders: list("CF-Connecting-IP")})
	wantError(t, err, codes.InvalidArgument, "other headers always reach the tasks")
}
