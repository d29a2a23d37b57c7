package probe

import (
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// wire connects probers in memory.
type wire struct {
	mu      sync.Mutex
	conns   map[string]*conn
	probers []*Prober
	sent    int
	passes  func(from, to string, size int) bool
}

type conn struct {
	*wire

	id string
	in chan []byte
}

func (c *conn) Send(to Peer, payload []byte, size int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sent++
	if c.conns[to.ID] != nil && (c.passes == nil || c.passes(c.id, to.ID, size)) {
		c.conns[to.ID].in <- payload
	}
	return nil
}

func (c *conn) Receive() ([]byte, error) {
	if b, ok := <-c.in; ok {
		return b, nil
	}
	return nil, net.ErrClosed
}

func (c *conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.conns, c.id)
	close(c.in)
	return nil
}

// newWire connects one node for each MTU. Their ids count from 0.
func newWire(t *testing.T, mtus ...int) *wire {
	t.Helper()
	w := &wire{conns: map[string]*conn{}}
	for i, mtu := range mtus {
		c := &conn{w, fmt.Sprint(i), make(chan []byte, 4096)}
		w.conns[c.id] = c
		path := Path{NodeID: c.id, Device: c, Peers: map[string]Peer{}, Open: func() (Conn, error) { return c, nil }}
		for j := range mtus {
			if j != i {
				path.Peers[fmt.Sprint(j)] = Peer{ID: fmt.Sprint(j), MTU: mtu, Networks: []string{"net"}}
			}
		}
		p := new(Prober)
		if err := p.Set([]Path{path}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		w.probers = append(w.probers, p)
	}
	return w
}

// rounds runs some rounds with a filter, and returns the faults of node 0 as "peer:largest".
func (w *wire) rounds(n int, passes func(from, to string, size int) bool) string {
	w.mu.Lock()
	w.passes = passes
	w.mu.Unlock()
	for range n {
		for _, p := range w.probers {
			p.Round()
		}
		time.Sleep(Interval)
	}
	var out []string
	for _, f := range w.probers[0].Faults() {
		out = append(out, fmt.Sprint(f.GetPeerId(), ":", f.GetLargest()))
	}
	return fmt.Sprint(out)
}

func TestFaultsComeAndGo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWire(t, 1450, 1450, 1450)
		cut := func(_, to string, _ int) bool { return to != "1" }
		for _, step := range []struct {
			what   string
			rounds int
			passes func(from, to string, size int) bool
			want   string
		}{
			{"a short loss", failedRounds - 1, cut, "[]"},
			{"recovery", 1, nil, "[]"},
			{"another short loss", failedRounds - 1, cut, "[]"},
			{"a lasting loss", 2, cut, "[1:0]"},
			{"recovery", 1, nil, "[]"},
			{"a small MTU", failedRounds + 1, func(_, to string, size int) bool { return to != "2" || size <= 1360 }, "[2:1350]"},
			{"recovery", 1, nil, "[]"},
		} {
			if got := w.rounds(step.rounds, step.passes); got != step.want {
				t.Fatalf("after %s: %s, want %s", step.what, got, step.want)
			}
		}
	})
}

// TestDifferentMTUs checks that a node with jumbo frames does not expect them of a peer without.
func TestDifferentMTUs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := newWire(t, 8950, 1450).rounds(10, func(_, _ string, size int) bool { return size <= 1450 }); got != "[]" {
			t.Error(got)
		}
	})
}

func TestCostIsLinear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 60
		mtus := make([]int, nodes)
		for i := range mtus {
			mtus[i] = 1450
		}
		w := newWire(t, mtus...)
		w.rounds(1, nil)
		w.mu.Lock()
		if w.sent != nodes*peersPerRound*4 { // two requests and their replies
			t.Errorf("one round sent %d packets", w.sent)
		}
		w.mu.Unlock()
		if got := w.rounds(nodes/peersPerRound+failedRounds+1, func(from, to string, _ int) bool {
			return from != "0" || to != "37"
		}); got != "[37:0]" {
			t.Errorf("the rotation found %s", got)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add(packet{reply: true, nonce: 7, size: 128, mtu: 1450, sender: "node"}.marshal())
	f.Fuzz(func(t *testing.T, data []byte) {
		if p, ok := parse(data); ok {
			if again, ok := parse(p.marshal()); !ok || again != p {
				t.Errorf("%+v became %+v", p, again)
			}
		}
	})
}
