package dataplane

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

func TestRouterLinks(t *testing.T) {
	l, _, _, _ := front(t)
	n := l.nodes[0]
	path := n.RouterNamespace()
	attach := func(wantFault string, wantJoined []string, links ...string) {
		t.Helper()
		var requests []runtime.OverlayRequest
		for _, link := range links {
			requests = append(requests, overlayOf(n, link))
		}
		joined, err := n.AttachRouter(t.Context(), requests)
		if !slices.Equal(joined, wantJoined) || (err == nil) != (wantFault == "") || err != nil && !strings.Contains(err.Error(), wantFault) {
			t.Fatalf("%v: joined %v, %v; want %v, %q", links, joined, err, wantJoined, wantFault)
		}
	}
	attach("join network missing", nil, "missing=10.0.9.9")
	if !kernel.Pinned(path) {
		t.Fatal("a failed link removed the namespace")
	}
	attach("join network missing", []string{"n1"}, "missing=10.0.9.9", "n1=10.0.1.9")
	wantWho(t, path, "tcp", "10.0.1.3:80", "web.1", "10.0.1.9")
	n.mu.Lock()
	if balances := n.sandboxes[routerSandbox].balancer.balances; len(balances) > 0 {
		t.Errorf("the router has rules for the addresses of services: %v", balances)
	}
	n.mu.Unlock()
	open, err := dialIn(path, "tcp", "10.0.1.3:80")
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()

	attach("", []string{"n1", "n3"}, "n3=10.0.3.9", "n1=10.0.1.9")
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	l.start(n)
	if err := n.Retain(t.Context(), []string{"client", "web.1"}); err != nil {
		t.Fatal(err)
	}
	attach("", []string{"n1"}, "n1=10.0.1.9")
	if name, _, err := whoOver(open); err != nil || name != "web.1" {
		t.Errorf("a connection did not survive changes of other links and a restart: %q, %v", name, err)
	}
	in, err := kernel.OpenAt(path)
	if err != nil {
		t.Fatal(err)
	}
	flows, err := kernel.EndFlows(in.NS, map[netip.Addr]bool{netip.MustParseAddr("10.0.1.3"): true}, nil)
	if in.Close(); err != nil || len(flows) == 0 {
		t.Errorf("the connection is not tracked, so the removal of its task would not reset it: %v", err)
	}
	if _, err := dialIn(path, "tcp", "172.30.0.1:80"); err == nil || !strings.Contains(err.Error(), "unreachable") {
		t.Errorf("a connection to the host: %v", err)
	}
	l.wantClean()

	attach("", nil)
	if err := n.DetachRouter(); err != nil || kernel.Pinned(path) {
		t.Errorf("the namespace is left: %v", err)
	}
	l.wantClean()
}
