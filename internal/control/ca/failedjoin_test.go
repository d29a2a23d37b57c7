package ca

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// joining returns the ID of a new node that has its certificate, and no session yet.
func (r *rig) joining(token string) string {
	r.Helper()
	id := r.mustJoin(token)
	r.issued(id)
	return id
}

// hadSession completes a node's join, as the dispatcher does.
func (r *rig) hadSession(id string) {
	r.Helper()
	r.update(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node(id))
		n.Description = &api.NodeDescription{Hostname: "host"}
		return tx.Update(n)
	})
}

// participants returns the IDs of a worker that has had a session, and of a manager that is only in raft.
func (r *rig) participants() []string {
	worker, manager := r.joining("worker token"), r.joining("manager token")
	r.managers.Store([]string{manager})
	r.hadSession(worker)
	return []string{worker, manager}
}

func (r *rig) wantRemoved(id string, want bool) {
	r.Helper()
	view := r.state.View()
	_, revoked := view.Cluster().GetBlacklistedCertificates()[id]
	if removed := view.Node(id) == nil; removed != want || revoked != want {
		r.Errorf("node %s: removed %t and revoked %t, want %t", id, removed, revoked, want)
	}
}

func TestWithdraw(t *testing.T) {
	inRig(t, func(r *rig) {
		failed := r.joining("worker token")
		for range 2 {
			if err := r.s.Withdraw(r.Context(), failed); err != nil {
				r.Error(err)
			}
		}
		r.wantRemoved(failed, true)
		for _, id := range r.participants() {
			if err := r.s.Withdraw(r.Context(), id); model.KindOf(err) != model.Precondition {
				r.Errorf("a node that has taken part withdraws: %v", err)
			}
			r.wantRemoved(id, false)
		}
	})
}

func TestIncompleteJoinExpires(t *testing.T) {
	inRig(t, func(r *rig) {
		participants := r.participants()
		time.Sleep(9 * time.Minute)
		failed := r.joining("worker token")
		time.Sleep(10 * time.Minute)
		r.wantRemoved(failed, false)
		time.Sleep(10 * time.Minute)
		r.wantRemoved(failed, true)
		for _, id := range participants {
			r.wantRemoved(id, false)
		}
	})
}
