package timeline_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

func TestMemoryKills(t *testing.T) {
	w := newWorld(t)
	w.put(service("blog_web"))
	began := w.now
	exit := func(x lifecycle.Exit) {
		w.now = w.now.Add(time.Hour)
		w.task("shop_web", "n1", func(t *api.Task) {
			state, text := x.Status()
			t.Status = &api.TaskStatus{State: state}
			reason.SetError(t.GetStatus(), text, x.Reason())
		})
		w.flush()
	}
	exit(lifecycle.Exit{Code: 137, OOMKilled: true, MemoryLimit: 1 << 20})
	exit(lifecycle.Exit{Code: 1, OOMKilled: true, MemoryLimit: 1 << 20, Unhealthy: true})
	exit(lifecycle.Exit{Code: 137, OOMKilled: true, MemoryHolders: []*skepv1.MemoryHolder{
		{ServiceId: "blog_web", Bytes: 9 << 20}, {ServiceId: "shop_web", Bytes: 2 << 20},
	}})
	exit(lifecycle.Exit{Code: 1, Log: []string{lifecycle.OutOfMemory(0, true)}})

	const held = "; the most was held by blog_web (9MiB), shop_web (2MiB)"
	kills := timeline.MemoryKillsSince(w.state, began)
	if len(kills) != 2 || !kills[0].OfNode || kills[0].Count != 1 || kills[1].OfNode || kills[1].Count != 2 ||
		!strings.HasPrefix(kills[0].Cause, "out of memory on n1 (the task has no memory limit)"+held+". ") {
		t.Errorf("the kills are %+v", kills)
	}
	if recent := timeline.MemoryKillsSince(w.state, w.now); len(recent) > 0 {
		t.Errorf("the recent kills are %+v", recent)
	}

	scoped := w.state.For(&scope.Visibility{Scope: users.ScopeIn(w.state, []string{"shop"})})
	events := timeline.List(scoped, timeline.Query{Text: "held by"})
	if len(events) != 1 || strings.Contains(events[0].String(), "blog") || !strings.HasSuffix(events[0].GetText(), "by shop_web (2MiB)") {
		t.Errorf("a user with a scope sees %v", events)
	}
	if cause := timeline.MemoryKillsSince(scoped, began)[0].Cause; strings.Contains(cause, "blog") {
		t.Errorf("a user with a scope sees %q", cause)
	}
}
