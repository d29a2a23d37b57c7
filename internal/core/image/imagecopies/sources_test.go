package imagecopies

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

func anyNode(string) bool { return true }

func start(s *Sources, id string, failed ...string) *Download {
	s.Add(id, false)
	return s.Start(id, failed, anyNode)
}

func wantFrom(t *testing.T, d *Download, from string, depth int) {
	t.Helper()
	if d.From() != from || d.Depth != depth {
		t.Errorf("node %s downloads from %q at depth %d, want %q at %d", d.node.id, d.From(), d.Depth, from, depth)
	}
}

func TestDownloadsFormAChain(t *testing.T) {
	var s Sources
	a := start(&s, "a")
	wantFrom(t, a, "", 0)
	b := start(&s, "b")
	wantFrom(t, b, "a", 1)
	wantFrom(t, start(&s, "c"), "b", 2)
	s.End(a)
	s.End(b)
	wantFrom(t, start(&s, "d"), "a", 0) // it is complete and idle
}

func TestWorkersServeBeforeManagers(t *testing.T) {
	var s Sources
	s.Add("manager", true)
	s.Add("worker", false)
	wantFrom(t, start(&s, "a"), "worker", 0)
	wantFrom(t, start(&s, "b"), "a", 1)
	s.Add("c", false)
	wantFrom(t, s.Start("c", nil, func(id string) bool { return id == "manager" }), "manager", 0)
}

func TestAChainIsRepaired(t *testing.T) {
	var s Sources
	start(&s, "a")
	start(&s, "b")
	old := start(&s, "c")
	start(&s, "d")
	wantFrom(t, start(&s, "c", "b"), "a", 1) // not d, which waits for c
	s.End(old)
	if s.byID["c"].current == nil {
		t.Error("the end of a replaced download ended the new one")
	}
	wantFrom(t, start(&s, "e"), "d", 4) // not b, although it is idle
	wantFrom(t, start(&s, "c", "b", "a"), "", 0)
}

func TestManyDownloadsStayShallow(t *testing.T) {
	var s Sources
	for i := range 1000 {
		if d := start(&s, fmt.Sprint(i)); d.Depth >= maxDepth || i > 0 && d.From() == "" || d.from != nil && d.from.serving > 3 {
			t.Fatalf("download %d: depth %d, from %+v", i, d.Depth, d.from)
		}
	}
}

// No download waits for itself, whatever fails, and each node's count of downloads is right.
func TestSourcesHaveNoCycles(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s Sources
		var all []*Download
		ids := rapid.SampledFrom([]string{"a", "b", "c", "d", "e"})
		for range 40 {
			if len(all) > 0 && rapid.IntRange(0, 3).Draw(t, "end") == 0 {
				s.End(rapid.SampledFrom(all).Draw(t, "download"))
			} else {
				all = append(all, start(&s, ids.Draw(t, "node"), rapid.SliceOfN(ids, 0, 2).Draw(t, "failed")...))
			}
			serving := map[*source]int{}
			for _, n := range s.nodes {
				if n.current != nil {
					serving[n.current.from]++
				}
				for steps := 0; n != nil && n.current != nil; n = n.current.from {
					steps++
					if steps > len(s.nodes) {
						t.Fatalf("node %s waits for itself", n.id)
					}
				}
			}
			for _, n := range s.nodes {
				if n.serving != serving[n] {
					t.Fatalf("node %s serves %d downloads, but counts %d", n.id, serving[n], n.serving)
				}
			}
		}
	})
}
