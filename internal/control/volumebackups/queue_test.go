package volumebackups_test

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// TestQueues has the restore tests of a node hang.
func TestQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := lead(t, map[string]string{volumespec.BackupLabel: "@yearly"}, "db")
		write := func(change func(*store.Tx) error) {
			t.Helper()
			if _, err := n.state.Update(t.Context(), change); err != nil {
				t.Fatal(err)
			}
			n.after(time.Minute, nothing)
		}
		// add adds a service that has a good backup, and whose first test is due.
		add := func(name string) {
			t.Helper()
			mount := func(c *api.ContainerSpec) {
				c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: name, Target: "/d"}}
			}
			write(func(tx *store.Tx) error {
				return errors.Join(tx.Create(fixture.Service(name, name, fixture.WithLabel(volumespec.BackupLabel, "@yearly"), fixture.WithContainer(mount))),
					oldslots.Put(tx, record(name)))
			})
			write(func(tx *store.Tx) error {
				status := backups.Status(tx.Snapshot(), record(name))
				status.BackupsRequested++
				return backups.Put(tx, rand.Reader, status)
			})
		}
		want := func(name string, testing bool, waiting string) *skepv1.BackupStatus {
			t.Helper()
			list, err := n.controller.ListBackupStatus(t.Context(), nil)
			for _, status := range list.GetSlots() {
				if status.GetSlot().GetService() == name {
					if status.GetGood() == nil || (status.GetTestingSince() != nil) != testing ||
						!strings.Contains(status.GetWaiting(), waiting) || (status.GetWaiting() == "") != (waiting == "") {
						t.Fatalf("%s: %v", name, status)
					}
					return status
				}
			}
			t.Fatalf("%s has no status: %v", name, err)
			return nil
		}
		n.after(0, func() { n.hangs = true })
		write(func(tx *store.Tx) error {
			return errors.Join(users.Put(tx, rand.Reader, &skepv1.User{Name: "anna", Role: "operator", Stacks: []string{"shop"}}),
				users.Put(tx, rand.Reader, &skepv1.User{Name: "bert", Role: "operator", Stacks: []string{"blog"}}))
		})
		add("blog_a")
		want("blog_a", true, "")
		add("blog_b")
		want("blog_b", false, "the restore test of blog_b.1 waits for the restore test of blog_a.1")
		add("shop_a")
		want("shop_a", true, "")

		cancel := &skepv1.CancelBackupRequest{Name: "blog_a"}
		if resp, err := n.controller.CancelBackup(t.Context(), cancel); err != nil || !resp.GetTest() {
			t.Fatal(resp, err)
		}
		n.after(time.Minute, nothing)
		if status := want("blog_a", false, ""); !strings.HasPrefix(status.GetLastTest().GetError(), "canceled by") {
			t.Errorf("the canceled test: %v", status)
		}
		want("blog_b", true, "")
		if _, err := n.controller.CancelBackup(t.Context(), cancel); err == nil {
			t.Error("a test was canceled twice")
		}

		n.after(0, func() { n.hangs = false })
		write(func(tx *store.Tx) error {
			service := model.Clone(tx.Snapshot().Service("shop_a"))
			service.Spec.Annotations.Labels[volumespec.BackupTestLabel] = "true"
			return tx.Update(service)
		})
		want("shop_a", false, "")
	})
}
