package dataplane

import (
	"testing"

	"github.com/google/nftables"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// onBothPaths runs a test in a guardedLab with the fast path, and in one without.
func onBothPaths(t *testing.T, test func(*testing.T, *lab, map[string]string), policies ...*skepv1.ServicePolicy) {
	t.Helper()
	for _, path := range []string{"fast", "nftables"} {
		t.Run(path, func(t *testing.T) {
			l, ns := guardedLab(t, policies...)
			if path == "nftables" {
				l.noFastPath = true
				for _, n := range l.nodes {
					if err := n.Close(); err != nil {
						t.Fatal(err)
					}
					l.start(n)
				}
			}
			test(t, l, ns)
		})
	}
}

// The bridges drop all TCP, so only traffic on the fast path gets through.
func TestFastPath(t *testing.T) {
	slow.Skip(t)
	l, ns := guardedLab(t, allow("web", "n1", []uint32{80}, "client"))
	table := &nftables.Table{Family: nftables.TableFamilyBridge, Name: "test"}
	noTCP := &nft.Ruleset{Table: table, Chains: []*nft.Chain{{
		Chain: nft.BaseChain(table, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
		Rules: []nft.Rule{{Exprs: append(nft.Protocol(unix.IPPROTO_TCP), nft.Drop()...)}},
	}}}
	for _, n := range l.nodes {
		if err := kernel.WithinPath(n.switchNS(), noTCP.Write); err != nil {
			t.Fatal(err)
		}
	}
	wantFast := func(from, addr string) {
		t.Helper()
		wantWho(t, ns[from], "tcp4", "10.0.1.12:80", "web.1", addr)
		wantWho(t, ns[from], "tcp4", "10.0.1.22:80", "web.2", addr)
	}
	wantFast("client.1", "10.0.1.11")
	// It ends with its daemon, and the next one takes the ports over.
	n := l.nodes[0]
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	wantRefused(t, ns["client.1"], "tcp4", "10.0.1.12:80")
	l.start(n)
	wantFast("client.1", "10.0.1.11")
	// It follows the policy.
	l.applyAll(&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{allow("web", "n1", []uint32{80}, "other")}})
	wantRefused(t, ns["client.1"], "tcp4", "10.0.1.12:80")
	wantRefused(t, ns["client.1"], "tcp4", "10.0.1.22:80")
	wantFast("other.1", "10.0.1.13")
	// It follows a link that is recreated.
	if err := n.unlink("other.1", "eth0"); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Examine(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantFast("other.1", "10.0.1.13")
	// A container gets the address of one whose link is still there.
	old, err := netns.GetFromPath(ns["other.1"])
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	if err := n.Detach(t.Context(), "other.1"); err != nil {
		t.Fatal(err)
	}
	ns["next"] = l.attach(n, "next", "n1=10.0.1.13").NetNS
	wantFast("next", "10.0.1.13")
	// Open networks do not use it.
	l.applyAll(&skepv1.NetworkUpdate{Networks: nets()[1:2]})
	registry := prometheus.NewRegistry()
	registry.MustRegister(n.metrics.fast)
	if got, err := registry.Gather(); err != nil || got[0].GetMetric()[0].GetGauge().GetValue() != 0 {
		t.Error("a node without closed networks has a fast path")
	}
}
