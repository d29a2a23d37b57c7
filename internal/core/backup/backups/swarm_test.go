package backups_test

import (
	"crypto/rand"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestSwarmCopyDue(t *testing.T) {
	stamp := timestamppb.New(at(0))
	good, failed := &skepv1.BackupResult{StartedAt: stamp}, backups.Follow(nil, &skepv1.BackupResult{EndedAt: stamp, Error: "full"})
	extra := &skepv1.BackupResult{StartedAt: timestamppb.New(at(day - time.Hour)), Requests: 1}
	for name, c := range map[string]struct {
		last           *skepv1.BackupResult
		daily          *timestamppb.Timestamp
		requests       uint64
		changed        bool
		when, enrolled time.Duration
		want           backups.StateBackup
	}{
		"a new target":              {want: backups.Daily},
		"a record of 1.0.0":         {last: good, when: time.Hour, want: backups.Daily},
		"within a day":              {last: good, daily: stamp, when: day - 1},
		"after a day":               {last: good, daily: stamp, when: day, want: backups.Daily},
		"a clock that was set back": {last: good, daily: stamp, when: -day, want: backups.Daily},
		"a change":                  {last: good, daily: stamp, changed: true, when: time.Hour, want: backups.Extra},
		"a request":                 {last: good, daily: stamp, requests: 1, when: time.Hour, want: backups.Extra},
		"a served request":          {last: extra, daily: stamp, requests: 1, when: day - 1},
		"a day despite an extra":    {last: extra, daily: stamp, requests: 1, when: day, want: backups.Daily},
		"a recent failure":          {last: failed, changed: true, when: time.Minute},
		"a request after a failure": {last: failed, requests: 1, when: time.Minute, want: backups.Daily},
		"a failed daily one":        {last: failed, when: time.Hour, want: backups.Daily},
		"a failed extra one":        {last: failed, daily: stamp, when: time.Hour, want: backups.Extra},
		"a new slot":                {last: good, daily: stamp, enrolled: time.Minute, when: time.Hour, want: backups.Daily},
		"a slot of the future":      {last: good, daily: stamp, enrolled: 2 * time.Hour, when: time.Hour},
	} {
		target := &skepv1.BackupTarget{Swarm: true, SwarmCopy: c.last, SwarmDailyAt: c.daily, SwarmRequests: c.requests}
		slots := []*skepv1.BackupStatus{{Since: timestamppb.New(at(c.enrolled))}}
		if got := backups.SwarmCopyDue(target, slots, c.changed, at(c.when)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		target.Swarm = false
		if got := backups.SwarmCopyDue(target, slots, c.changed, at(c.when)); got != backups.NoStateBackup {
			t.Errorf("%s, without --swarm: got %q", name, got)
		}
	}
}

func TestInputs(t *testing.T) {
	set := func(value string) func(*store.Tx) error {
		return func(tx *store.Tx) error {
			return variables.Records().Put(tx, rand.Reader, "shop", &skepv1.StackVariables{Values: map[string]string{"A": value}})
		}
	}
	secret := &api.Secret{Id: "x", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "x"}}}
	s := store.Empty()
	for _, step := range []struct {
		what    string
		do      func(*store.Tx) error
		changes bool
	}{
		{"another record", func(tx *store.Tx) error { return tx.RaiseLevel(rand.Reader, feature.LevelNewest, "") }, false},
		{"a new secret", func(tx *store.Tx) error { return tx.Create(secret) }, true},
		{"a new variable", set("1"), true},
		{"another value", set("2"), true},
		{"the removal of the last variable", func(tx *store.Tx) error {
			return tx.Remove(model.Resources, variables.Records().Resource(tx.Snapshot(), "shop").GetId())
		}, true},
	} {
		before, tx := backups.Inputs(s), store.Begin(s, s.Index()+1, at(0))
		if err := step.do(tx); err != nil {
			t.Fatal(err)
		}
		s = tx.Commit(s.Index() + 1)
		if changed := backups.Inputs(s) != before; changed != step.changes {
			t.Errorf("%s changes the inputs: %t", step.what, changed)
		}
	}
}
