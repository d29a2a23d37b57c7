package dispatcher

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
)

func sealedOverlay() *api.Network {
	n := anOverlay("sealed", "sealed")
	n.DriverState.Options[netspec.EncryptedOption], n.DriverState.Options[netspec.EncryptionOption] = "", netspec.ESP
	return n
}

func onSealed(id, node string) *api.Task {
	task := onNetwork(id, node, "sealed")
	task.Networks[0].Network = sealedOverlay()
	return task
}

// taken begins to wait for keys and returns where the end of it will be.
func (r *rig) taken(timeout time.Duration) <-chan error {
	done := make(chan error, 1)
	version := r.state.View().Index()
	go func() {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		done <- r.d.KeysApplied(ctx, version)
	}()
	synctest.Wait()
	return done
}

func (r *rig) encrypts(node string, how string) {
	r.update(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node(node))
		n.Description.Engine = &api.EngineDescription{Labels: map[string]string{netspec.EncryptionLabel: how}}
		return tx.Update(n)
	})
}

// TestKeysAreTaken: a rotation is over once all nodes that are there and encrypt have programmed
// it, even if the leader changes.
func TestKeysAreTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, sealedOverlay(), onSealed("t1", "n1"), onSealed("t2", "n2"))
		r.lead()
		defer func() { r.stop() }()
		_, id1 := r.register("n1")
		_, id2 := r.register("n2")
		w1, w2 := r.watch("n1", id1), r.watch("n2", id2)
		r.encrypts("n1", netspec.ESP)
		r.encrypts("n2", netspec.ESP)
		r.programmed("n1", id1, w1.latest())
		r.programmed("n2", id2, w2.latest())
		rotate := func() {
			r.update(func(tx *store.Tx) error {
				c := model.Clone(tx.Snapshot().Cluster())
				if err := pki.RotateNetworkKeys(c, rand.Reader, pki.OverlayKeys); err != nil {
					return err
				}
				return tx.Update(c)
			})
		}
		want := func(what string, done <-chan error, taken bool) {
			t.Helper()
			select {
			case err := <-done:
				if err != nil || !taken {
					t.Errorf("%s: it is over: %v", what, err)
				}
			default:
				if taken {
					t.Errorf("%s: it is not over", what)
				}
			}
		}
		want("before any rotation", r.taken(time.Hour), true)
		rotate()
		done := r.taken(time.Hour)
		r.programmed("n1", id1, w1.latest())
		want("one of two", done, false)
		r.programmed("n2", id2, w2.latest())
		want("both", done, true)

		rotate()
		done = r.taken(time.Hour)
		r.programmed("n1", id1, w1.latest())
		want("one is silent", done, false)
		r.update(func(tx *store.Tx) error {
			n := model.Clone(tx.Snapshot().Node("n2"))
			n.Status.State = api.NodeStatus_DOWN
			return tx.Update(n)
		})
		synctest.Wait()
		want("which may be back soon", done, false)
		r.update(func(tx *store.Tx) error {
			return errors.Join(tx.Remove(model.Tasks, "t2"), tx.Remove(model.Nodes, "n2"))
		})
		synctest.Wait()
		want("which was removed", done, true)

		rotate()
		r.programmed("n1", id1, w1.latest())
		r.stop()
		r.lead()
		done = r.taken(time.Minute)
		want("another leader, which has no reports yet", done, false)
		_, id1 = r.register("n1")
		r.encrypts("n1", netspec.ESP)
		r.programmed("n1", id1, r.watch("n1", id1).latest())
		want("told by those who are there", done, true)

		rotate()
		done = r.taken(time.Second) // before the silent node counts as lost
		time.Sleep(time.Second)
		if err := <-done; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("waiting ended with %v", err)
		}
	})
}
