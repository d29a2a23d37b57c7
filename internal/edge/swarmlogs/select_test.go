package swarmlogs

import (
	"net/url"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestNameComesBeforeBeginningOfID(t *testing.T) {
	state := store.Decode(&api.StoreSnapshot{
		Nodes: []*api.Node{{Id: "node", Description: &api.NodeDescription{Hostname: "w1"}}},
		Tasks: []*api.Task{{Id: "w1x8"}},
	}, 1)
	for typed, want := range map[string]Selection{"w1": {Nodes: []string{"node"}}, "w1x": {Tasks: []string{"w1x8"}}} {
		got, err := newSelection(state, url.Values{"of": {typed}})
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", typed, err, diff)
		}
	}
}

func TestReplicaOfGlobalService(t *testing.T) {
	agent := &api.Annotations{Name: "agent"}
	state := store.Decode(&api.StoreSnapshot{
		Nodes: []*api.Node{{Id: "node", Description: &api.NodeDescription{Hostname: "w1"}}},
		Tasks: []*api.Task{{Id: "here", NodeId: "node", ServiceAnnotations: agent}, {Id: "there", NodeId: "other", ServiceAnnotations: agent}},
	}, 1)
	got, err := newSelection(state, url.Values{"of": {"agent.w1"}})
	if diff := cmp.Diff(Selection{Tasks: []string{"here"}}, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}
