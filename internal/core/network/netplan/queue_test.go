package netplan

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
)

func TestQueueMergesABurst(t *testing.T) {
	var q Queue
	q.Push(start().Snapshot())
	for i := range 100 {
		q.Push(&skepv1.NetworkUpdate{
			Version: uint64(i + 2), Endpoints: []*skepv1.OverlayEndpoint{ep("n1", "a", "s1", "node1", 3, i%2 == 0)},
			Withdrawn: []string{fmt.Sprint(i)}, Router: &skepv1.RouterUpdate{RemovedServices: []string{fmt.Sprint(i % 2)}},
		})
	}
	q.Push(&skepv1.NetworkUpdate{Version: 102, Check: &skepv1.CheckOrder{Id: "check"}})
	q.Push(&skepv1.NetworkUpdate{Version: 103})
	if q.Len() != 4 || !q.Pop().GetComplete() {
		t.Fatalf("%d updates, want the complete one, the burst, the check and what follows it", q.Len())
	}
	u := q.Pop()
	if u.GetVersion() != 101 || len(u.GetEndpoints()) != 1 || u.GetEndpoints()[0].GetRoutable() || len(u.GetWithdrawn()) != 100 ||
		len(u.GetRouter().GetRemovedServices()) != 2 {
		t.Errorf("the burst is %v", u)
	}
}

// Merged updates lead to the same state, and end the connections of every address that the node knew and that was freed.
func TestQueueIsEquivalent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		single, merged := start(), start()
		var q Queue
		q.Push(single.Snapshot())
		var want, got []End
		for i := range rapid.IntRange(1, 20).Draw(t, "updates") {
			u := &skepv1.NetworkUpdate{Version: uint64(i + 2)}
			task := rapid.IntRange(0, 5).Draw(t, "task")
			id := string(rune('a' + task))
			switch rapid.IntRange(0, 3).Draw(t, "kind") {
			case 0:
				u.Endpoints = append(u.Endpoints, ep("n1", id, "s1", "node2", 3+task%5, rapid.Bool().Draw(t, "routable")))
			case 1:
				u.RemovedEndpoints = append(u.RemovedEndpoints, &skepv1.EndpointKey{NetworkId: "n1", TaskId: id})
			case 2:
				u.Services = append(u.Services, service("s1", rapid.Bool().Draw(t, "virtual"), 1))
			case 3:
				u.RemovedServices = append(u.RemovedServices, "s1")
			}
			want = append(want, single.Merge(u).End...)
			q.Push(proto.CloneOf(u))
		}
		for u := q.Pop(); u != nil; u = q.Pop() {
			got = append(got, merged.Merge(u).End...)
		}
		if !bytes.Equal(Digest(single.Snapshot()), Digest(merged.Snapshot())) || single.Version() != merged.Version() {
			t.Errorf("the state is %v, want %v", merged.Snapshot(), single.Snapshot())
		}
		for _, e := range want {
			if !slices.ContainsFunc(got, func(o End) bool { return o.Addr == e.Addr }) {
				t.Errorf("the connections of %s stay open", e.Addr)
			}
		}
	})
}
