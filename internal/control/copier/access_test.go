package copier

import (
	"crypto/rand"
	"testing"
	"testing/synctest"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// A private image is sent only to nodes that ask for it under its own name, for which the user's access was checked.
func TestPrivateImageIsNotCopiedUnderAnotherName(t *testing.T) {
	for name, c := range map[string]struct {
		holder  string
		waiting []string
		copied  bool
	}{
		"the same repository":         {"private.test:5000/bank:1", []string{"private.test:5000/bank:2"}, true},
		"another registry":            {"private.test:5000/bank:1", []string{"public.test/bank:1"}, false},
		"another repository":          {"private.test:5000/bank:1", []string{"private.test:5000/shop:1"}, false},
		"beside a task with its name": {"private.test:5000/bank:1", []string{"private.test:5000/bank:1", "mine:1"}, false},
		"a public image":              {"public.test/app:1", []string{"mirror.test/app:1"}, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, "a")
				r.changeNode("a", func(n *api.Node) { n.Status.Addr, n.Description.Engine.Labels[imagespec.LayersPortLabel] = "a", "2377" })
				r.service("a", true)
				r.update(func(tx *store.Tx) error {
					ran := model.Clone(tx.Snapshot().Task("task-a"))
					for _, ref := range c.waiting {
						task := model.Clone(ran)
						task.Id, task.NodeId, task.Meta, task.Status = rand.Text(), "b", nil, &api.TaskStatus{State: api.TaskState_PREPARING}
						task.Spec.GetContainer().Image = ref + "@" + image
						if err := tx.Create(task); err != nil {
							return err
						}
					}
					ran.Spec.GetContainer().Image = c.holder + "@" + image
					if err := tx.Update(ran); err != nil {
						return err
					}
					return logins.Put(tx, rand.Reader, &skepv1.RegistryLogin{Registry: "private.test:5000", Stack: "bank"})
				})
				if _, err := r.open("b", false); (err == nil) != c.copied {
					t.Errorf("through the leader: %v", err)
				}
				source, end, err := r.locate("b")
				if end(); err != nil || (source != "") != c.copied {
					t.Errorf("the source of a layer is %q, %v", source, err)
				}
			})
		})
	}
}
