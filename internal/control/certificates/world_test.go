package certificates

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/httpsadmin"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

const (
	nodeAddress = "192.0.2.1"
	shop        = "shop.example.com"
)

// world is a swarm's state with a leader's controller, an authority and DNS, in virtual time. The authority validates
// what the routers would serve.
type world struct {
	t     *testing.T
	state *replica.Memory
	admin *httpsadmin.Server
	ca    *fakeAuthority
	// kill ends the leader's term, and stop also waits for that.
	kill, stop func()
	// skew is the error of the leader's clock.
	skew time.Duration

	mu     sync.Mutex
	zone   map[string][]dns.RR // example.com and example.org
	closed []string            // the challenges whose ports are closed
	keeps  bool                // whether the DNS server refuses to remove records
}

// inWorld runs a test with HTTPS enabled, and shop.example.com pointing at the node.
func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		node := fixture.Node("n1", api.NodeRole_MANAGER, api.NodeStatus_READY)
		node.Status.Addr, node.Description = nodeAddress, &api.NodeDescription{
			Engine: &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}},
		}
		w := &world{t: t, state: fixture.NewState(t, fixture.Cluster(), node, fixture.Overlay("net", "net")), ca: newFakeAuthority(t), zone: map[string][]dns.RR{}}
		w.admin, w.ca.validate, w.stop = httpsadmin.New(w.state, rand.Reader), w.validate, func() {}
		// Package acme caches directories by URL.
		w.enable(&skepv1.EnableHTTPSRequest{Directory: new("https://" + rand.Text() + ".example/directory"), Resolver: new("192.0.2.53")})
		w.point(shop, nodeAddress)
		w.lead(0)
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) controller(skew time.Duration) *Controller {
	return New(Config{
		State: w.state, Services: ops.New(ops.Config{State: w.state}), Log: slog.New(slog.DiscardHandler), Transport: w.ca, Exchange: w.exchange,
		AwaitRouters: func(context.Context, uint64) error { return nil }, Clock: func() time.Time { return trueTime().Add(skew) },
	})
}

// lead replaces the leader with one whose clock is off by skew.
func (w *world) lead(skew time.Duration) {
	w.stop()
	ctx, cancel := context.WithCancel(w.t.Context())
	c, done := w.controller(skew), make(chan error)
	w.ca.set(func() { w.kill = cancel })
	w.skew, w.stop = skew, sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			w.t.Error(err)
		}
	})
	go func() { done <- c.Run(ctx) }()
}

func (w *world) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *world) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) enable(req *skepv1.EnableHTTPSRequest) {
	w.must(w.admin.EnableHTTPS(w.t.Context(), req))
}

func (w *world) renew(host string) {
	w.must(w.admin.RenewCertificates(w.t.Context(), &skepv1.RenewCertificatesRequest{Host: host, All: host == ""}))
}

func (w *world) update(fn func(*store.Tx) error) { w.must(w.state.Update(w.t.Context(), fn)) }

// route creates a service, whose name is also its ID, with a route for each host.
func (w *world) route(name string, hosts ...string) {
	w.update(func(tx *store.Tx) error {
		return tx.Create(fixture.Service(name, name, fixture.WithLabel(routes.Label, strings.Join(hosts, ",")), func(s *api.ServiceSpec) {
			s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "net"}}
		}))
	})
}

func (w *world) remove(name string) {
	w.update(func(tx *store.Tx) error { return tx.Remove(model.Services, name) })
}

// served returns the certificate that routers have under a name, or nil, and the account's thumbprint.
func (w *world) served(name string) (*x509.Certificate, string) {
	s := w.state.View()
	list, thumbprint := certs.Served(s, routes.ServedHosts(s)), certs.Account().Get(s).GetThumbprint()
	for _, c := range list {
		if c.GetName() == name {
			pair, err := tls.X509KeyPair(c.GetChain(), c.GetKey())
			if err != nil {
				w.t.Errorf("certificate %s: %v", name, err)
			}
			return pair.Leaf, thumbprint
		}
	}
	return nil, thumbprint
}

// responses returns what routers answer to HTTP-01 challenges.
func (w *world) responses() map[string]string {
	return certs.HTTPResponses(w.state.View(), routes.ServedHosts(w.state.View()))
}

// valid returns the certificate of a host, and fails the test unless clients accept it.
func (w *world) valid(host string) *x509.Certificate {
	w.t.Helper()
	leaf, _ := w.served(host)
	if leaf == nil || !leaf.NotAfter.After(trueTime()) {
		w.t.Fatalf("%s has no valid certificate at %s: %s", host, trueTime(), w.problems())
	}
	return leaf
}

func (w *world) wantCount(host string, orders, issued int) {
	w.t.Helper()
	if o, i := w.ca.count(host); o != orders || i != issued {
		w.t.Fatalf("%s: %d orders and %d certificates, want %d and %d; %s", host, o, i, orders, issued, w.problems())
	}
}

// problems returns what `skep status` reports about certificates.
func (w *world) problems() string {
	var list []string
	for _, p := range health.Evaluate(health.Input{State: w.state.View()}, trueTime().Add(w.skew)).GetDetails() {
		if strings.HasPrefix(p.GetCode(), "certificate-") {
			list = append(list, p.GetCode()+": "+p.GetText())
		}
	}
	return strings.Join(list, "\n")
}

// wantProblem checks that the problems contain all texts, or without texts, that there are none.
func (w *world) wantProblem(texts ...string) {
	w.t.Helper()
	got := w.problems()
	if len(texts) == 0 && got != "" || slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(got, text) }) {
		w.t.Errorf("the status is %q, want %q", got, texts)
	}
}

// records replaces the DNS records of a name.
func (w *world) records(name string, records ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.zone[name+"."] = nil
	for _, text := range records {
		rr, err := dns.NewRR(name + ". " + text)
		w.must(nil, err)
		w.zone[name+"."] = append(w.zone[name+"."], rr)
	}
}

func (w *world) point(name, address string) { w.records(name, "A "+address) }

func (w *world) lookUp(name string) []dns.RR {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.zone[name+"."])
}

func (w *world) closePorts(challenges ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.closed = challenges
}

func (w *world) refuseRemovals(refuse bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.keeps = refuse
}

func (w *world) exchange(_ context.Context, m *dns.Msg, _ string) (*dns.Msg, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	answer, q := new(dns.Msg).SetReply(m), m.Question[0]
	for _, rr := range m.Ns { // an update
		name := rr.Header().Name
		if !dns.IsSubDomain(q.Name, name) || m.IsTsig() == nil {
			return answer.SetRcode(m, dns.RcodeNotAuth), nil
		}
		if w.keeps && rr.Header().Class != dns.ClassINET {
			return answer.SetRcode(m, dns.RcodeRefused), nil
		}
		w.zone[name] = slices.DeleteFunc(w.zone[name], func(old dns.RR) bool { return old.(*dns.TXT).Txt[0] == rr.(*dns.TXT).Txt[0] })
		if rr.Header().Class == dns.ClassINET {
			w.zone[name] = append(w.zone[name], rr)
		}
	}
	for _, rr := range w.zone[q.Name] {
		if _, alias := rr.(*dns.CNAME); alias {
			answer.Answer = []dns.RR{rr}
			return answer, nil
		}
		if rr.Header().Rrtype == q.Qtype {
			answer.Answer = append(answer.Answer, rr)
		}
	}
	answer.Ns = []dns.RR{&dns.SOA{Hdr: dns.RR_Header{Name: q.Name[max(len(q.Name)-len("example.com."), 0):]}}}
	return answer, nil
}

func (w *world) validate(host, challenge, token string) string {
	alpn, thumbprint := w.served("acme-tls/1:" + host)
	digest := sha256.Sum256([]byte(token + "." + thumbprint))
	if challenge == certs.DNS01 {
		records := w.lookUp("_acme-challenge." + strings.TrimPrefix(host, "*."))
		if aliases := recordsOf[*dns.CNAME](records); len(aliases) > 0 {
			records = w.lookUp(strings.TrimSuffix(aliases[0].Target, "."))
		}
		if !strings.Contains(fmt.Sprint(records), base64.RawURLEncoding.EncodeToString(digest[:])) {
			return "no matching TXT record"
		}
		return ""
	}
	addresses := recordsOf[*dns.A](w.lookUp(host))
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case len(addresses) == 0:
		return "NXDOMAIN"
	case addresses[0].A.String() != nodeAddress || slices.Contains(w.closed, challenge):
		return addresses[0].A.String() + ": Timeout\nduring connect"
	case challenge == certs.HTTP01 && w.responses()[host+"/"+token] != token+"."+thumbprint || challenge == certs.TLSALPN01 && (alpn == nil || !strings.Contains(string(alpn.Raw), string(digest[:]))):
		w.t.Errorf("%s was validated by %s before routers had the response", host, challenge)
	}
	return ""
}
