package exposure_test

import (
	"crypto/rand"
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/exposure"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// swarm has a manager m3 that is ready, a backup target and a secret.
type swarm struct {
	t     *testing.T
	state *replica.Memory
}

func newSwarm(t *testing.T) swarm {
	t.Helper()
	n := fixture.Node("m3", api.NodeRole_MANAGER, api.NodeStatus_READY)
	n.Certificate = &api.Certificate{Role: api.NodeRole_MANAGER}
	secret := &api.Secret{Id: "s", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "key"}, Data: []byte("one")}}
	s := swarm{t, fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)), n, secret)}
	s.setRecoveryKey("old")
	return s
}

func (s swarm) update(change func(*store.Tx) error) {
	s.t.Helper()
	if _, err := s.state.Update(s.t.Context(), change); err != nil {
		s.t.Fatal(err)
	}
}

func (s swarm) setRecoveryKey(key string) {
	s.update(func(tx *store.Tx) error {
		return backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", RecoveryKey: key})
	})
}

func (s swarm) demote() {
	s.update(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node("m3"))
		n.Spec.DesiredRole = api.NodeRole_WORKER
		return exposure.RoleChanged(tx, rand.Reader, tx.Snapshot().Node("m3"), n)
	})
}

func (s swarm) remove(certificate api.NodeRole, state api.NodeStatus_State) {
	s.update(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node("m3"))
		n.Certificate.Role, n.Status.State = certificate, state
		return exposure.NodeRemoved(tx, rand.Reader, n)
	})
}

func (s swarm) want(kinds ...exposure.Kind) {
	s.t.Helper()
	var got []exposure.Kind
	for _, r := range exposure.Removed(s.state.View()) {
		for _, c := range exposure.StillValid(s.state.View(), r) {
			got = append(got, c.Kind)
		}
	}
	got = slices.Compact(got)
	if !slices.Equal(got, kinds) {
		s.t.Errorf("still valid: %q, want %q", got, kinds)
	}
}

func TestWhichRemovalsExpose(t *testing.T) {
	for name, c := range map[string]struct {
		isDemoted   bool
		certificate api.NodeRole
		state       api.NodeStatus_State
		exposes     bool
	}{
		"a lost manager":            {true, api.NodeRole_MANAGER, api.NodeStatus_DOWN, true},
		"one that is connected":     {true, api.NodeRole_WORKER, api.NodeStatus_READY, true},
		"demoted by an old version": {false, api.NodeRole_MANAGER, api.NodeStatus_DOWN, true},
		"retired as a worker":       {true, api.NodeRole_WORKER, api.NodeStatus_DOWN, false},
		"never a manager":           {false, api.NodeRole_WORKER, api.NodeStatus_READY, false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t)
			if c.isDemoted {
				s.demote()
			}
			s.want()
			if s.remove(c.certificate, c.state); c.exposes {
				s.want(exposure.NodeCA, exposure.UnlockKey, exposure.RecoveryKey, exposure.Secret)
			} else {
				s.want()
			}
		})
	}
}

func TestReplacingAndDismissing(t *testing.T) {
	s := newSwarm(t)
	s.demote()
	s.setRecoveryKey("new") // which the node has not seen
	s.remove(api.NodeRole_MANAGER, api.NodeStatus_DOWN)
	s.want(exposure.NodeCA, exposure.UnlockKey, exposure.Secret)
	s.setRecoveryKey("old")
	s.want(exposure.NodeCA, exposure.UnlockKey, exposure.RecoveryKey, exposure.Secret)

	if _, err := s.state.Update(t.Context(), func(tx *store.Tx) error { return exposure.Dismiss(tx, "m2") }); model.KindOf(err) != model.NotFound {
		t.Errorf("another node: %v", err)
	}
	s.update(func(tx *store.Tx) error { return exposure.Dismiss(tx, "m3") })
	s.want()
}
