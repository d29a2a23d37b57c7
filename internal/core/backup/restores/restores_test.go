package restores_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// hour returns a time after the new swarm has begun its backups.
func hour(n int) *timestamppb.Timestamp {
	return timestamppb.New(time.Unix(1e9, 0).Add(time.Duration(n) * time.Hour))
}

func slotOf(service string) *skepv1.Slot { return &skepv1.Slot{Service: service, Slot: 1} }

// withEvents returns a state with some events, the backup status of db.1, and more objects.
func withEvents(t *testing.T, s *store.Snapshot, events []*skepv1.Event, objects ...model.Object) *store.Snapshot {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, hour(0).AsTime())
	errs := []error{
		backups.Put(tx, rand.Reader, &skepv1.BackupStatus{Slot: slotOf("db"), Since: hour(0)}),
	}
	for _, o := range objects {
		errs = append(errs, tx.Create(o))
	}
	var entries []timeline.Entry
	for i, e := range events {
		e.Text = fmt.Sprint(i)
		entries = append(entries, timeline.Entry{Event: e, Index: s.Index() + 2})
	}
	if err := errors.Join(append(errs, timeline.Append(tx, rand.Reader, entries, s.Index()+1, "m1"))...); err != nil {
		t.Fatal(err)
	}
	return tx.Commit(s.Index() + 1)
}

func TestCheck(t *testing.T) {
	type list = []*skepv1.VolumeBackup
	own := func(at int) *skepv1.VolumeBackup {
		return &skepv1.VolumeBackup{Snapshot: "aa", Swarm: "new", Time: hour(at), Volumes: []string{"data"}}
	}
	lost := func(at int) *skepv1.VolumeBackup {
		return &skepv1.VolumeBackup{Snapshot: "ff", Swarm: "lost", Foreign: true, Time: hour(at), Volumes: []string{"data"}}
	}
	dump := func(b *skepv1.VolumeBackup, bytes uint64) *skepv1.VolumeBackup {
		b.Mode, b.Volumes, b.Bytes = string(backups.Dump), nil, bytes
		return b
	}
	renamed := func(b *skepv1.VolumeBackup, successor string) *skepv1.VolumeBackup {
		b.Superseded, b.Successor = true, successor
		return b
	}
	event := func(what, volume string, at int) *skepv1.Event {
		return &skepv1.Event{Type: "volume-" + what, Service: "db", Volume: volume, Time: hour(at)}
	}
	const toLost, month = "`skep volume restore db.1 --backup ff`", 30 * 24
	for name, c := range map[string]struct {
		backups          list // the last is selected
		events           []*skepv1.Event
		named            bool
		refusal, warning string
	}{
		"one swarm":         {backups: list{own(1), own(2)}},
		"ordinary recovery": {backups: list{lost(-1)}},
		"deployed first":    {backups: list{lost(-1), own(1), own(25)}, refusal: toLost},
		"named":             {backups: list{lost(-1), own(1)}, named: true, warning: toLost},
		"recovered":         {backups: list{lost(-1), own(2)}, events: []*skepv1.Event{event("restored", "data", 1)}},
		"before recovery":   {backups: list{lost(-1), own(1)}, events: []*skepv1.Event{event("restored", "data", 2)}, refusal: toLost},
		"another volume":    {backups: list{lost(-1), own(2)}, events: []*skepv1.Event{event("restored", "copy", 1)}, refusal: toLost},
		"reverted": {
			backups: list{lost(-1), own(3)}, events: []*skepv1.Event{event("restored", "data", 1), event("reverted", "data", 2)}, refusal: toLost,
		},
		"the event has expired": {backups: list{lost(-1), own(month)}, warning: toLost},
		"a later swarm":         {backups: list{own(1), lost(2), own(3)}},
		"empty dump":            {backups: list{dump(lost(-1), 900), dump(own(1), 500)}, refusal: "`skep volume dump db.1 --backup ff`"},
		"loaded dump":           {backups: list{dump(lost(-1), 900), dump(own(1), 901)}},
		"former name":           {backups: list{renamed(lost(-1), "sql.1")}, refusal: "`skep volume restore sql.1`"},
		"former name, named":    {backups: list{renamed(lost(-1), "sql.1")}, named: true, warning: "sql.1"},
		"former name, here":     {backups: list{renamed(own(1), "sql.1")}, warning: "sql.1"},
		"hidden successor":      {backups: list{renamed(lost(-1), "")}, refusal: "outside your scope"},
	} {
		b, selector := c.backups[len(c.backups)-1], new(skepv1.BackupSelector)
		if c.named {
			selector.Snapshot = b.GetSnapshot()
		}
		listing := &skepv1.ListVolumeBackupsResponse{Slot: slotOf("db"), Backups: c.backups}
		warnings, err := restores.Check(withEvents(t, store.Empty(), c.events), listing, b, &skepv1.RestoreVolumeRequest{Backup: selector})
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: the error is %v, want %q", name, err, c.refusal)
		}
		if text := strings.Join(warnings, ""); (text != "") != (c.warning != "") || !strings.Contains(text, c.warning) {
			t.Errorf("%s: the warning is %q, want %q", name, text, c.warning)
		}
	}
}

func TestSince(t *testing.T) {
	db := fixture.ShopService("shop_db", "db", 1)
	db.GetTask().GetContainer().Secrets = []*api.SecretReference{{SecretId: "x2", SecretName: "blog_key"}}
	migrate := fixture.ShopService("shop_migrate", "db", 1)
	migrate.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
	ran := fixture.Task("ran", "migrate", 1, api.TaskState_COMPLETE, api.TaskState_COMPLETE)
	ran.NodeId, ran.ServiceAnnotations, ran.Status.AppliedAt = "n1", migrate.GetAnnotations(), hour(3)
	anna, _, state := fixture.Teams(t)
	s := withEvents(t, state.View(), []*skepv1.Event{
		{Type: "job-succeeded", Service: "shop_early", Stack: "shop", Time: hour(0)},
		{Type: "secret-rotated", Secret: "shop_key", Stack: "shop", Time: hour(2)},
		{Type: "secret-rotated", Secret: "blog_key", Stack: "blog", Time: hour(2)},
		{Type: "secret-rotated", Secret: "blog_other", Stack: "blog", Time: hour(2)},
		{Type: "job-failed", Service: "shop_removed", Stack: "shop", Time: hour(2)},
		{Type: "job-succeeded", Service: "blog_job", Stack: "blog", Time: hour(2)},
	}, &api.Service{Id: "db", Spec: db}, &api.Service{Id: "migrate", Spec: migrate}, ran)
	user, err := scope.Of(anna, s)
	if err != nil {
		t.Fatal(err)
	}
	restore := &skepv1.VolumeTransfer{Slots: []*skepv1.Slot{slotOf("shop_db")}, Backup: &skepv1.BackupLocator{Time: hour(1)}}
	for want, view := range map[string]*store.Snapshot{
		"blog_key shop_key shop_migrate shop_removed": s,
		"shop_key shop_migrate shop_removed":          s.For(user),
	} {
		var names []string
		since := restores.Since(view, restore)
		for _, c := range append(since.GetSecrets(), since.GetJobs()...) {
			names = append(names, c.GetName())
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
