package migrate_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
)

// sim/upgrades migrates the states that the releases have written. These tests cover the choices that those lack.

type write = func(*store.Tx) error

func commit(t *testing.T, s *store.Snapshot, writes ...write) *store.Snapshot {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, time.Unix(1e9, 0))
	for _, w := range writes {
		if err := w(tx); err != nil {
			t.Fatal(err)
		}
	}
	return tx.Commit(s.Index() + 1)
}

// finish runs the migrations with one change in each entry.
func finish(t *testing.T, s *store.Snapshot) *store.Snapshot {
	t.Helper()
	for entries := 0; migrate.Pending(s); entries++ {
		if entries > 100 {
			t.Fatal("the migrations do not end")
		}
		s = commit(t, s, func(tx *store.Tx) error { return migrate.Next(tx, rand.Reader, 1) })
	}
	return s
}

// migrated returns the state of an old swarm with some writes, after its migrations.
func migrated(t *testing.T, writes ...write) *store.Snapshot {
	t.Helper()
	cluster := &api.Cluster{Id: "c", Spec: &api.ClusterSpec{
		Annotations: &api.Annotations{Name: "default"}, Dispatcher: &api.DispatcherConfig{HeartbeatPeriod: durationpb.New(5 * time.Second)},
	}}
	return finish(t, commit(t, commit(t, store.Empty(), create(cluster)), writes...))
}

func create(o model.Object) write { return func(tx *store.Tx) error { return tx.Create(o) } }

func service(id, name string) *api.Service {
	return &api.Service{Id: id, Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: name, Labels: map[string]string{stackname.Label: "shop"}}}}
}

func putGit(r *skepv1.GitRecord) write {
	return func(tx *store.Tx) error { return gitsource.Records().Put(tx, rand.Reader, r.GetSource().GetStack(), r) }
}

func putHTTPS(settings *skepv1.HTTPSSettings) write {
	return func(tx *store.Tx) error { return routes.Settings().Put(tx, rand.Reader, settings) }
}

func putTarget(target *skepv1.NotifyTarget) write {
	return func(tx *store.Tx) error {
		return notify.Records().Put(tx, rand.Reader, target.GetName(), &skepv1.NotifyRecord{Target: target})
	}
}

func turnOff(tx *store.Tx) error {
	return errors.Join(volumes.SetProtection(tx, rand.Reader, false), imagecopies.SetAutoPrune(tx, rand.Reader, false))
}

// settings describes all that the migrations turn on.
func settings(s *store.Snapshot) string {
	prunes, _ := imagecopies.AutoPrune(s)
	https, git := routes.Settings().Get(s), gitsource.Records().Get(s, "shop")
	return fmt.Sprintf("protect=%v prune=%v errors=%s headers=%v git=%v,%v,%v notify=%v",
		volumes.Settings(s).GetProtect(), prunes, https.GetOnErrors(), https.GetTrustedHeaders(),
		git.GetHold(), git.GetRollsBack(), git.GetProtect(), notify.Records().Get(s, "chat").GetTarget().GetDeployments())
}

func TestSafeDefaultsAreTurnedOn(t *testing.T) {
	s := migrated(t,
		putHTTPS(&skepv1.HTTPSSettings{TrustedProxies: []string{"10.0.0.0/8"}}),
		create(service("job", "shop-git")), putGit(&skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, ServiceId: "job"}),
		putTarget(&skepv1.NotifyTarget{Name: "chat", Url: "https://chat.test"}),
		putTarget(&skepv1.NotifyTarget{Name: "alive", HeartbeatUrl: "https://alive.test"}))
	if diff := cmp.Diff("protect=true prune=true errors=fail headers=[x-forwarded-proto] git=true,true,true notify=true", settings(s)); diff != "" {
		t.Error(diff)
	}
	if s.Level() != feature.LevelNewest {
		t.Errorf("the level is %d", s.Level())
	}
	if events := timeline.List(s, timeline.Query{}); len(events) != 6 {
		t.Errorf("six settings have changed, and the events are %v", events)
	}
	later := finish(t, commit(t, s, turnOff))
	if got := settings(later); !strings.HasPrefix(got, "protect=false prune=false") {
		t.Errorf("after a later choice: %s", got)
	}
}

func TestChoicesAreKept(t *testing.T) {
	job := service("job", "shop-git")
	s := migrated(t, turnOff,
		putHTTPS(&skepv1.HTTPSSettings{OnErrors: routes.ReportErrors, TrustedProxies: []string{"10.0.0.0/8"}, TrustedHeaders: []string{"x-real-ip"}}),
		create(job), func(tx *store.Tx) error {
			record := rollout.New()
			record.CreatedLevel = 21
			return rollout.Save(tx, model.Clone(job), record)
		},
		putGit(&skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, ServiceId: "job", RollsBack: true}),
		putTarget(&skepv1.NotifyTarget{Name: "chat", Url: "https://chat.test", Deployments: new(false)}))
	if diff := cmp.Diff("protect=false prune=false errors=report headers=[x-real-ip] git=false,true,false notify=false", settings(s)); diff != "" {
		t.Error(diff)
	}
	if events := timeline.List(s, timeline.Query{}); len(events) > 0 {
		t.Errorf("no setting has changed, but the events are %v", events)
	}
}

func TestHeartbeat(t *testing.T) {
	period := func(s *store.Snapshot) time.Duration {
		return s.Cluster().GetSpec().GetDispatcher().GetHeartbeatPeriod().AsDuration()
	}
	if got := period(migrated(t)); got != nodespec.DefaultHeartbeat {
		t.Errorf("a period that was never configured is %v", got)
	}
	mark := func(tx *store.Tx) error {
		return store.Setting[*emptypb.Empty]{Kind: "skep.heartbeat"}.Put(tx, rand.Reader, new(emptypb.Empty))
	}
	if got := period(migrated(t, mark)); got != 5*time.Second {
		t.Errorf("a period that a user has chosen is %v", got)
	}
}

func TestLeftServicesAreStored(t *testing.T) {
	notes := warning.List(warning.ServiceLeft, "note: service shop_old is not in the files, and keeps running")
	s := migrated(t, create(service("old", "shop_old")), create(service("web", "shop_web")),
		putGit(&skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, Status: &skepv1.GitStatus{Warnings: warning.ToProto(notes)}}))
	r := gitsource.Records().Get(s, "shop")
	if left := gitsource.Left(s, r); len(left) != 1 || left[0].GetId() != "old" {
		t.Errorf("the services that have left are %v", left)
	}
	gitsource.DismissLeft(r)
	if left := gitsource.Left(s, r); len(left) > 0 {
		t.Errorf("dismissed services are listed: %v", left)
	}
}

func TestNewSwarmLacksNoMigration(t *testing.T) {
	skip := func(tx *store.Tx) error { return migrate.Skip(tx, rand.Reader) }
	s := migrated(t, skip)
	if s.Level() != feature.LevelNewest || volumes.Settings(s) != nil {
		t.Errorf("the level is %d, and a step has stored %v", s.Level(), volumes.Settings(s))
	}
}
