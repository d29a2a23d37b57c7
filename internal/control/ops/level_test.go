package ops_test

import (
	"context"
	"crypto/rand"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// skepNode describes a node that runs a version of Skep and knows a level, "" if it does not say so.
func skepNode(id string, role api.NodeRole, version, level string) *api.Node {
	n := aNode(id, role, api.NodeStatus_READY)
	n.Description.Engine = &api.EngineDescription{
		EngineVersion: version, Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}, Labels: map[string]string{},
	}
	if level != "" {
		n.Description.Engine.Labels[model.LevelLabel] = level
	}
	return n
}

func TestOverviewSaysWhoHoldsTheLevelBack(t *testing.T) {
	m, w := api.NodeRole_MANAGER, api.NodeRole_WORKER
	state := fill(t, aCluster(), skepNode("1", m, "9.1.0", "3"), skepNode("2", m, "0.2.0", ""), skepNode("3", w, "0.2.0", ""), aNode("4", m, api.NodeStatus_DOWN))
	overview := func() *skepv1.OverviewResponse {
		resp, err := ops.NewInsight(state, members{member(1, "1", true)}).Overview(t.Context(), new(skepv1.OverviewRequest))
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	want := &skepv1.LevelOverview{Level: 1, Newest: 3, WaitsFor: []string{"host2 (0.2.0)", "host4 (of an unknown version)"}}
	if diff := cmp.Diff(want, overview().GetLevel(), protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
	before := len(overview().GetProblems())
	raise(t, state, 2)
	const problem = "manager host2 runs 0.2.0, which is too old for the swarm's records: install the version of the other managers on it, or demote it"
	if list := overview().GetProblems(); len(list) != before+1 || !slices.Contains(list, problem) {
		t.Errorf("a manager that was put back is a problem: %q", list)
	}
}

func TestPromotionOfOlderVersion(t *testing.T) {
	w := api.NodeRole_WORKER
	o, state := newOps(t, members{member(1, "1", true)}, skepNode("1", api.NodeRole_MANAGER, "9.1.0", "2"), skepNode("2", w, "0.2.0", ""), skepNode("3", w, "9.1.0", "2"))
	promote := func(id string) error {
		_, err := o.UpdateNode(t.Context(), &api.UpdateNodeRequest{
			NodeId: id, NodeVersion: version(t, state, model.Nodes, id), Spec: &api.NodeSpec{DesiredRole: api.NodeRole_MANAGER},
		})
		return err
	}
	raise(t, state, 2)
	wantStatus(t, promote("2"), codes.FailedPrecondition, "node host2 cannot be a manager: its version of Skep is too old for this swarm "+
		"(it knows level 1 of the swarm's records, which have level 2). Install Skep 9.1.0 or newer on it first")
	wantStatus(t, promote("3"), codes.OK, "")
}

func raise(t *testing.T, state interface {
	Update(context.Context, func(*store.Tx) error) (*store.Snapshot, error)
}, to model.Level,
) {
	t.Helper()
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return tx.RaiseLevel(rand.Reader, to, "9.1.0") }); err != nil {
		t.Fatal(err)
	}
}

// A newer manager passes on to the leader what the leader does not know.
func TestSettingsThatTheLeaderDoesNotKnow(t *testing.T) {
	o, state := newOps(t, members{member(1, "1", true)}, service("s", "there"))
	newer := service("", "web").GetSpec()
	newer.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 1))
	_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: newer})
	wantStatus(t, err, codes.FailedPrecondition, "the manager that leads the swarm has an older version of Skep, which does not know a setting of this service "+
		"(in docker.swarmkit.v1.ServiceSpec): upgrade all managers, or leave the setting out")
	// What is there already is no reason to refuse another change.
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		s := model.Clone(tx.Snapshot().Service("s"))
		s.Spec.ProtoReflect().SetUnknown(newer.ProtoReflect().GetUnknown())
		return tx.Update(s)
	}); err != nil {
		t.Fatal(err)
	}
	spec := model.Clone(state.View().Service("s").GetSpec())
	spec.Annotations.Labels = map[string]string{"a": "b"}
	_, err = o.UpdateService(t.Context(), &api.UpdateServiceRequest{ServiceId: "s", ServiceVersion: version(t, state, model.Services, "s"), Spec: spec})
	wantStatus(t, err, codes.OK, "")
}
