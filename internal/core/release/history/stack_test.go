package history_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestRetriedDeploymentIsOneRevision deploys two services, and then updates them with two commands.
func TestRetriedDeploymentIsOneRevision(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string
		revisions     int
	}{
		"another process": {"uid=0 gid=0 pid=7 (skep)", "uid=0 gid=0 pid=8 (skep)", 2},
		"another tool":    {"uid=0 gid=0 pid=7 (skep)", "uid=0 gid=0 pid=8 (docker)", 2},
		"another task":    {"task ci.1.abc", "task ci.2.def", 2},
		"another uid":     {"uid=0 gid=0 pid=7 (skep)", "uid=1000 gid=0 pid=7 (skep)", 3},
		"another service": {"task ci.1.abc", "task sync.1.def", 3},
		"a rollback":      {"uid=0 gid=0 pid=7 (skep)", "uid=0 gid=0 pid=8 (rollback)", 3},
		"after rollbacks": {"uid=0 gid=0 pid=7 (rollback)", "uid=0 gid=0 pid=8 (docker)", 3},
		"two rollbacks":   {"uid=0 gid=0 pid=7 (rollback)", "uid=0 gid=0 pid=8 (rollback)", 2},
		"another user":    {"user ann.lee", "user ann.kim", 3},
	} {
		t.Run(name, func(t *testing.T) {
			tx := store.Begin(store.Empty(), 1, time.Unix(5, 0))
			s := tx.Commit(1)
			deploy := func(author, id, image string) {
				tx := store.Begin(s, s.Index()+1, time.Unix(int64(1000+s.Index()), 0))
				next, write := web(image), tx.Create
				next.Id, next.Spec.Annotations = id, &api.Annotations{Name: "shop_" + id, Labels: map[string]string{stackname.Label: "shop"}}
				if old := s.Service(id); old != nil {
					next.Meta, write = old.GetMeta(), tx.Update
				}
				who := history.Author{Who: author, Restores: strings.HasSuffix(author, "(rollback)")}
				if err := errors.Join(write(next), history.Record(tx, who)); err != nil {
					t.Fatal(err)
				}
				s = tx.Commit(s.Index() + 1)
			}
			deploy(c.first, "api", "api:1")
			deploy(c.first, "web", "web:1")
			deploy(c.first, "api", "api:2")
			deploy(c.second, "web", "web:2")
			if list := history.OfStack(s, "shop"); len(list) != c.revisions || list[0].Who != c.second {
				t.Errorf("got %v, want %d revisions, the newest by %s", list, c.revisions, c.second)
			}
		})
	}
}

// A deployment with --prune removes a renamed service before it creates the new one.
func TestRenamingTheOnlyServiceKeepsTheHistory(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Unix(5, 0))
	s := tx.Commit(1)
	write := func(digest, id string) {
		tx := store.Begin(s, s.Index()+1, time.Unix(1000, 0))
		service := web("web:1")
		service.Id, service.Spec.Annotations = id, &api.Annotations{Name: "shop_" + id, Labels: map[string]string{stackname.Label: "shop"}}
		change := func() error { return tx.Create(service) }
		if s.Service(id) != nil {
			change = func() error { return tx.Remove(model.Services, id) }
		}
		if err := errors.Join(change(), history.Record(tx, history.Author{Who: "user ann", Deployment: digest})); err != nil {
			t.Fatal(err)
		}
		s = tx.Commit(s.Index() + 1)
	}
	write("first", "one")
	write("second", "one")
	write("second", "two")
	if list := history.OfStack(s, "shop"); len(list) != 2 {
		t.Errorf("after the rename: %v", list)
	}
	if write("", "two"); len(history.OfStack(s, "shop")) > 0 {
		t.Error("a removed stack has a history")
	}
}
