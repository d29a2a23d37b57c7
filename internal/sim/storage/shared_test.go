package storage

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/preview"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestSharedVolume(t *testing.T) {
	scenario(t, "replicas start, wait and move together", func(u *user) {
		u.deploy(serviceSpec("web", 3, nil, "logs:shared"), serviceSpec("app", 1, nil, "logs:shared"))
		home := u.slot("web").GetCurrent().GetHostname()
		u.wantOn("web", home, home, home)
		u.wantOn("app", home)
		u.change(home, cut)
		u.wantOn("web")
		u.change(home, reconnect)
		u.must(u.moveTo("web", "n1"))
		u.settle()
		u.wantOn("web", "n1", "n1", "n1")
		u.wantOn("app", "n1")
		u.wantStatus()
	})
	scenario(t, "the label repairs a split volume", func(u *user) {
		u.deploy(serviceSpec("web", 2, nil, "data"))
		u.wantOn("web", "n1", "n2")
		if problems := u.oracle.problems(); !strings.Contains(problems, "web.2 has its own copy of volume data") {
			u.Fatalf("the problems are: %s", problems)
		}
		u.must(u.labelVolume("data", volumespec.CopiesShared))
		u.settle()
		u.wantOn("web", "n1", "n2") // the update stops nothing
		u.wantStatus("the shared volume data has data on node n1 and on node n2")
		u.assignTo("web", "n1")
		u.wantOn("web", "n1", "n1")
		u.wantStatus()
		if u.host("n2").disks["data"] == nil {
			u.Error("the other copy is gone")
		}
	})
	scenario(t, "an unused copy blocks a drain until it is deleted", func(u *user) {
		u.deploy(serviceSpec("web", uint64(len(u.hosts)), map[string]string{volumespec.MoveDataLabel: "true"}, "data"))
		u.must(u.labelVolume("data", volumespec.CopiesShared))
		u.settle()
		u.assignTo("web", "n1")
		blocker := func() string {
			s := u.state.View()
			drained := model.Clone(s.Node("n1"))
			drained.Spec.Availability = api.NodeSpec_DRAIN
			plan := preview.PlanNode(s, drained, time.Now())
			return plan[slices.IndexFunc(plan, func(m preview.NodeMove) bool { return m.Service == "web" })].Blocked
		}
		if text := blocker(); !strings.Contains(text, "`skep volume rm --node n") {
			u.Fatalf("the plan of the drain says %q", text)
		}
		if err := volumes.CheckCopyRemoval(u.state.View(), "data", "n1"); model.KindOf(err) != model.Precondition {
			u.Fatalf("the removal of the home: %v", err)
		}
		u.must(volumes.CheckCopyRemoval(u.state.View(), "data", "n2"))
		delete(u.host("n2").disks, "data")
		u.host("n2").changed()
		u.must(u.write(func(tx *store.Tx) error { return volumes.ForgetCopy(tx, rand.Reader, "data", "n2") }))
		u.settle()
		if text := blocker(); text != "" {
			u.Errorf("the plan of the drain says %q", text)
		}
		u.wantStatus()
	})
	scenario(t, "a rename that leaves the old service is a problem", func(u *user) {
		renamed := model.Clone(u.service("db").GetSpec())
		renamed.Annotations.Name = "app"
		u.deploy(serviceSpec("web", 1, nil, "data"))
		u.wantStatus()
		u.deploy(renamed)
		if problems := u.oracle.problems(); !strings.Contains(problems, "app.1 runs the same program as db.1 on volume data") {
			u.Fatalf("the problems are: %s", problems)
		}
		u.must(u.remove(u.service("db")))
		u.settle()
		u.wantStatus()
	})
	scenario(t, "one replica stands for all in backups", func(u *user) {
		u.deploy(serviceSpec("web", 3, map[string]string{volumespec.BackupLabel: hourly}, "logs:shared"))
		if slots := backups.Slots(u.state.View(), u.service("web")); len(slots) != 1 {
			u.Errorf("%d slots are backed up", len(slots))
		}
	})
	scenario(t, "reading replicas meet a writer of the same deployment", func(u *user) {
		specs := []*api.ServiceSpec{serviceSpec("shop_web", 2, nil, "html:ro"), serviceSpec("shop_app", 1, nil, "html")}
		u.announce(specs...)
		u.deploy(specs[0])
		u.deploy(specs[1])
		home := u.slot("shop_app").GetCurrent().GetHostname()
		u.wantOn("shop_web", home, home)
	})
}
