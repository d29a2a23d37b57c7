package failover

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/platform/programs"
)

// TestKeepalived follows the README of examples/keepalived, and fails the node that has the address under a visitor.
func TestKeepalived(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 3, 0)
	s.LoadImages(t)
	importDebian(t, s)
	roots := s.EnableHTTPS(t, "m1")
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "web")
	s.CreateService(t, "m1", "web", []string{"--mode", "global", "--network", "web", "--label", "skep.https=web.localhost"}, "site")
	outside := s.NewExternalHost(t)
	address := outside.Addr.Prev().String()
	e := s.NewExample(t, "keepalived")
	e.Replacer = strings.NewReplacer("192.168.1.200", address)
	e.Follow(t, "Deploying")
	successes := startVisitor(t, outside, roots, address)
	wantSuccesses(t, successes)
	if err := harness.Contains(e.Sh(t, e.Commands(t, "examples/keepalived/README.md", "Finding the address")), "MASTER"); err != nil {
		t.Error(err)
	}

	for _, test := range []struct {
		name       string
		fault      fault
		nodeIsDown bool
	}{
		{"Kill", kill, true},
		{"Cut", cut, true},
		{"HangRouter", hangRouter, false},
	} {
		if !t.Run(test.name, func(t *testing.T) {
			node, began := wantHolders(t, s, address, 1)[0], time.Now()
			repair := test.fault(t, s, node)
			wantSuccesses(t, successes)
			if test.nodeIsDown {
				s.WantProblem(t, otherManager(s, node), time.Minute, node, "down")
			}
			repair()
			s.WantProblem(t, "m1", 2*time.Minute)
			wantSuccesses(t, successes)
			wantGapWithin(t, 5*time.Second, began, successes())
			if wantHolders(t, s, address, 1)[0] == node {
				t.Errorf("%s has the address again", node)
			}
		}) {
			e.Sh(t, "skep logs entry")
			t.FailNow()
		}
	}
	if !t.Run("Collision", func(t *testing.T) {
		// A node that forwards the client's packets to the winner would hide that the client has the wrong MAC address.
		nft(t, s, "m1", "table ip firewall { chain forward { type filter hook forward priority 0; ip daddr "+address+" drop; }; }")
		// The node with the highest IP address wins. A periodic announcement may hide one collision, but not three in a row.
		for _, node := range []string{"m3", "m1", "m1", "m1"} {
			began := time.Now()
			collide(t, s, node, address)
			if holder := wantHolders(t, s, address, 1)[0]; holder != "m3" {
				t.Fatalf("%s has won the address", holder)
			}
			wantSuccesses(t, successes)
			wantGapWithin(t, 2*time.Second, began, successes()) // no failure has to be detected first
		}
	}) {
		e.Sh(t, "skep logs entry")
	}
	e.Follow(t, "Removing")
	wantHolders(t, s, address, 0)
}

// collide makes a node hold the address beside another. It then receives the other's advertisement before one of its own
// gets through. If it yields, it has sent the last announcement, as can happen when two nodes take over at the same moment.
func collide(t *testing.T, s *harness.Swarm, node, address string) {
	t.Helper()
	nft(t, s, node, `table ip collision {
		set received { type ipv4_addr; flags dynamic; }
		chain deaf { type filter hook input priority 0; ip protocol 112 drop; }
		chain input { type filter hook input priority 1; ip protocol 112 add @received { ip daddr }; }
		chain output { type filter hook output priority 0; ip protocol 112 ip daddr != @received drop; }
	}`)
	defer nft(t, s, node, "delete table ip collision")
	wantHolders(t, s, address, 2)
	nft(t, s, node, "flush chain ip collision deaf")
	wantHolders(t, s, address, 1)
}

func nft(t *testing.T, s *harness.Swarm, node, script string) {
	t.Helper()
	harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, node, "nft", script)
}

// hangRouter suspends a node's router, which the daemon notices later than the address must move.
func hangRouter(t *testing.T, s *harness.Swarm, node string) func() {
	t.Helper()
	s.Refresh(t)
	root := s.ExecRoot(t, node) + "/"
	routers, err := process.Select(func(e process.Entry) bool {
		isRouter := len(e.Args) == 2 && filepath.Base(e.Args[0]) == programs.Router
		return isRouter && strings.HasPrefix(e.Args[1], root)
	})
	if err != nil || len(routers) != 1 {
		t.Fatalf("routers of %s: %v, %v", node, routers, err)
	}
	if err := syscall.Kill(routers[0].PID, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	return func() {
		harness.Eventually(t, time.Minute, "the daemon replaces the router", func() error {
			return harness.Contains(s.DaemonLog(t, node), "skep-router failed; restarting it")
		})
	}
}

// startVisitor requests a page over new connections until the test ends. Its result returns the times of the successes.
func startVisitor(t *testing.T, host *harness.ExternalHost, roots *x509.CertPool, address string) func() []time.Time {
	t.Helper()
	transport := harness.RouterTransport(host.NetNS, roots, func() string { return address })
	transport.DisableKeepAlives = true
	client := &http.Client{Transport: transport, Timeout: 500 * time.Millisecond}
	var (
		running sync.WaitGroup
		mu      sync.Mutex
		times   []time.Time
	)
	running.Go(func() {
		for ; t.Context().Err() == nil; time.Sleep(100 * time.Millisecond) {
			if _, err := harness.Body(client.Get("https://web.localhost/")); err == nil {
				mu.Lock()
				times = append(times, time.Now())
				mu.Unlock()
			}
		}
	})
	t.Cleanup(running.Wait)
	return func() []time.Time {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(times)
	}
}

// wantHolders waits until n nodes have an address, and returns them.
func wantHolders(t *testing.T, s *harness.Swarm, address string, n int) []string {
	t.Helper()
	var holders []string
	harness.Eventually(t, 15*time.Second, fmt.Sprint(n, " nodes have the address"), func() error {
		holders = slices.DeleteFunc(s.ByRole("manager"), func(node string) bool {
			return harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, node, "ip", "address", "show", "to", address) == ""
		})
		if len(holders) != n {
			return fmt.Errorf("it is on %q", holders)
		}
		return nil
	})
	return holders
}
