package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/load"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/edge/skepapi"
	"github.com/skep-dev/skep/internal/edge/ui"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// marker stands for a password. Its length is a multiple of three, so that it has one form in base64.
const marker = "hunter2hunter2x"

// callAs makes a request with a role, and returns the status and the body. It ends streams after a moment.
func callAs(t *testing.T, a http.Handler, role, method, path, body string) (int, string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if strings.HasPrefix(path, "/events") {
		time.AfterFunc(100*time.Millisecond, cancel)
	}
	r := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	cert := &x509.Certificate{Subject: pkix.Name{CommonName: "carol", OrganizationalUnit: []string{"skep-" + role}}}
	r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}, VerifiedChains: [][]*x509.Certificate{{cert}}}
	w := httptest.NewRecorder()
	a.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// withMarkers returns the API of a swarm that has the marker wherever a password can be, and the ID of a task.
func withMarkers(t *testing.T) (a *server.API, task string) {
	t.Helper()
	log := must[*audit.Log](t)(audit.Open(audit.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}))
	done := make(chan error, 1)
	go func() { done <- log.Run(t.Context()) }()
	t.Cleanup(func() { <-done })
	d := newDaemon(t, false)
	d.principals = true
	engine := fake.New(fake.Config{Images: []fake.Image{{Ref: "busybox:latest"}}})
	node := local.New(local.Config{Engine: engine, Log: slog.New(slog.DiscardHandler)})
	a = newAPI(d, server.APIConfig{Audit: log, Local: node, UI: &ui.Config{
		Follow: d.Follow, Leader: func() string { return managerID }, Seen: scope.View, Explain: explainStored,
		Overview: func(context.Context, *store.Snapshot) *skepv1.OverviewResponse { return new(skepv1.OverviewResponse) },
		Load: func(context.Context, *store.Snapshot, load.Query) (*skepv1.LoadResponse, error) {
			return new(skepv1.LoadResponse), nil
		},
		History: func(context.Context, *store.Snapshot, load.HistoryQuery) (*skepv1.UsageHistory, error) {
			return new(skepv1.UsageHistory), nil
		},
	}})
	fill := strings.NewReplacer("MARK", marker, "DATA", base64.StdEncoding.EncodeToString([]byte(marker))).Replace
	post := func(path, body string, want int) {
		t.Helper()
		if status, text := callAs(t, a, "admin", http.MethodPost, fill(path), fill(body)); status != want {
			t.Fatalf("%s: %d %s", path, status, text)
		}
	}
	update := func(change func(*store.Tx) error) {
		t.Helper()
		if _, err := d.state.Update(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	const spec = `{"Name":"thing","Labels":{"skep.pre-stop":"echo MARK","traefik.enable":"true"},"TaskTemplate":{
		"LogDriver":{"Name":"splunk","Options":{"splunk-token":"MARK"}},
		"ContainerSpec":{"Image":"busybox","Env":["PASSWORD=MARK"],"Command":["MARK"],"Args":["MARK"],"Healthcheck":{"Test":["CMD","MARK"]},
			"Mounts":[{"Type":"volume","Source":"v","Target":"/v","VolumeOptions":{"DriverConfig":{"Options":{"o":"password=MARK"}}}}]}}}`
	post("/swarm/init", `{"ListenAddr":"0.0.0.0:2377"}`, http.StatusOK)
	post("/secrets/create", `{"Name":"thing","Data":"DATA"}`, http.StatusCreated)
	post("/skep/v1/secrets/thing/rotate", `{"Data":"DATADATA"}`, http.StatusOK)
	post("/configs/create", `{"Name":"thing","Data":"DATA"}`, http.StatusCreated)
	post("/networks/create", `{"Name":"thing","Driver":"overlay"}`, http.StatusCreated)
	post("/containers/create?name=thing", `{"Image":"busybox","Env":["PASSWORD=MARK"],"Cmd":["MARK"]}`, http.StatusCreated)
	post("/volumes/create", `{"Name":"thing","DriverOpts":{"type":"cifs","device":"//nas/x","o":"username=MARK"}}`, http.StatusCreated)
	post("/containers/thing/exec", `{"Cmd":["env"],"Env":["PASSWORD=MARK"]}`, http.StatusConflict)
	post("/skep/v1/registries?unchecked=true", `{"registry":"r.example","username":"ci","password":"MARK"}`, http.StatusOK)
	post("/services/create", spec, http.StatusCreated)
	version := regexp.MustCompile(`"Index":(\d+)`)
	_, service := callAs(t, a, "admin", http.MethodGet, "/services/thing", "")
	post("/services/thing/update?version="+version.FindStringSubmatch(service)[1], strings.ReplaceAll(spec, "MARK", "MARK2"), http.StatusOK)
	invalid := strings.Replace(spec, "PASSWORD=MARK", "PASSWORD=MARK{{", 1)
	post("/services/create", invalid, http.StatusBadRequest)
	post("/skep/v1/plan", `{"Services":[`+invalid+`]}`, http.StatusOK)
	update(reconcile)
	update(func(tx *store.Tx) error {
		failed := model.Clone(slices.Collect(tx.Snapshot().Tasks())[0])
		task, failed.Status.State, failed.Status.Err = failed.GetId(), api.TaskState_FAILED, "last log line: "+marker
		return tx.Update(failed)
	})
	return a, task
}

func reveals(text string) bool {
	return strings.Contains(text, marker) || strings.Contains(text, base64.StdEncoding.EncodeToString([]byte(marker)))
}

// TestAuditorSeesNoValues calls every route as an auditor.
func TestAuditorSeesNoValues(t *testing.T) {
	a, task := withMarkers(t)
	for _, path := range []string{"/services/thing", "/tasks/" + task, "/configs/thing", "/containers/thing/json"} {
		if _, text := callAs(t, a, "operator", http.MethodGet, path, ""); !reveals(text) {
			t.Errorf("%s has no marker for an operator: %s", path, text)
		}
	}
	var open []string
	for _, route := range a.Routes() {
		name := "thing"
		if strings.HasPrefix(route.Path(), "/tasks/") {
			name = task
		}
		path := regexp.MustCompile(`\{.*?\}`).ReplaceAllString(route.Path(), name) + "?since=0&verbose=true&target=thing&from=thing&to=thing"
		status, text := callAs(t, a, "auditor", route.Method(), path, "{}")
		if reveals(text) {
			t.Errorf("%s reveals the marker: %s", route.Pattern, text)
		}
		if status != http.StatusForbidden {
			open = append(open, route.Pattern)
			if method := route.Method(); method != http.MethodGet && method != http.MethodHead &&
				!strings.HasSuffix(route.Path(), "/plan") && route.Path() != "/skep/v1/whoami/renew" {
				t.Errorf("an auditor may call %s", route.Pattern)
			}
		}
	}
	for path := range strings.FieldsSeq("audit changes policy teams users defaults registries tokens policies limits trust networks/policies") {
		if !slices.Contains(open, "GET /skep/v1/"+path) {
			t.Errorf("an auditor cannot read %s", path)
		}
	}
	if slices.Contains(open, "GET /skep/v1/events") {
		t.Error("an auditor reads the event timeline, whose errors can quote commands")
	}
	for path, want := range map[string]string{
		"/services/thing": `"Env":["PASSWORD=(hidden)"]`, "/skep/v1/audit?tail=1000": "environment PASSWORD: changed",
	} {
		if _, text := callAs(t, a, "auditor", http.MethodGet, path, ""); !strings.Contains(text, want) {
			t.Errorf("%s lacks %s: %s", path, want, text)
		}
	}
	if status, text := callAs(t, a, "operator", http.MethodGet, "/skep/v1/audit", ""); status != http.StatusForbidden {
		t.Errorf("an operator reads the audit log: %d %s", status, text)
	}
}

// TestAuditedBodies finds the fields of request bodies whose names suggest that they must stay out of the audit log.
func TestAuditedBodies(t *testing.T) {
	suspect := regexp.MustCompile(`password|token|auth$|credential|private|^link$|^secret$`)
	var found []string
	var visit func(m protoreflect.MessageDescriptor, depth int)
	visit = func(m protoreflect.MessageDescriptor, depth int) {
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			options, _ := f.Options().(*descriptorpb.FieldOptions)
			switch {
			case options.GetDebugRedact():
			case f.Message() != nil && depth < 8:
				visit(f.Message(), depth+1)
			case f.Kind() == protoreflect.StringKind && suspect.MatchString(string(f.Name())):
				found = append(found, string(f.FullName()))
			}
		}
	}
	for _, section := range new(skepapi.API).Sections() {
		for _, e := range section.Endpoints {
			if e.Request == nil {
				continue
			}
			if m, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("skep.v1." + e.Request.Name())); err == nil {
				visit(m.Descriptor(), 0)
			}
		}
	}
	if diff := cmp.Diff([]string(nil), found); diff != "" {
		t.Errorf("mark these fields [debug_redact = true]:\n%s", diff)
	}
}
