package history_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// change runs one transaction on a state and returns the next.
func change(t *testing.T, s *store.Snapshot, author string, fn func(*store.Tx) error) *store.Snapshot {
	t.Helper()
	tx := store.Begin(s, s.Index()+1, time.Unix(int64(s.Index()), 0))
	if err := fn(tx); err != nil {
		t.Fatal(err)
	}
	if err := history.Record(tx, history.Author{Who: author}); err != nil {
		t.Fatal(err)
	}
	return tx.Commit(s.Index() + 1)
}

func web(image string) *api.Service {
	return &api.Service{Id: "web", Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web"},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
			Image: image, PullOptions: &api.ContainerSpec_PullOptions{RegistryAuth: "secret of " + image},
		}}},
	}}
}

// TestRecord: a service's changes are remembered with their authors, up to a number of them, without
// credentials, and as long as the service exists.
func TestRecord(t *testing.T) {
	s := store.Empty()
	tx := store.Begin(s, 1, time.Unix(5, 0)) // by a version that remembers nothing
	if err := errors.Join(tx.Create(web("app:0"))); err != nil {
		t.Fatal(err)
	}
	s = tx.Commit(1)
	for i := 1; i < 15; i++ {
		s = change(t, s, fmt.Sprint("user ", i), func(tx *store.Tx) error {
			next := model.Clone(s.Service("web"))
			next.Spec = web(fmt.Sprint("app:", i)).GetSpec()
			return tx.Update(next)
		})
		if i == 1 {
			if list := history.Of(s, "web"); len(list) != 2 || list[1].Who != "" || list[1].Spec.GetTask().GetContainer().GetImage() != "app:0" {
				t.Errorf("what was before the first change: %+v", list)
			}
		}
	}
	s = change(t, s, "nobody", func(tx *store.Tx) error { // another password is no other service
		next := model.Clone(s.Service("web"))
		next.GetSpec().GetTask().GetContainer().PullOptions = nil
		return tx.Update(next)
	})
	list := history.Of(s, "web")
	if len(list) != history.Kept {
		t.Fatalf("%d revisions", len(list))
	}
	for i, r := range list {
		n := uint64(15 - i)
		if c := r.Spec.GetTask().GetContainer(); r.Number != n || r.Who != fmt.Sprint("user ", n-1) ||
			c.GetImage() != fmt.Sprint("app:", n-1) || c.GetPullOptions() != nil {
			t.Errorf("revision %d is %+v", n, r)
		}
	}
	s = change(t, s, "", func(tx *store.Tx) error { return tx.Remove(model.Services, "web") })
	if list := history.Of(s, "web"); len(list) > 0 {
		t.Errorf("left of a removed service: %+v", list)
	}
}

// TestStack: a stack's changes are one revision if one user makes them together, and removed services are
// remembered as long as the stack is there.
func TestStack(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Unix(5, 0))
	s := tx.Commit(1)
	at := time.Unix(1000, 0)
	do := func(author string, fn func(*store.Tx) error) {
		t.Helper()
		at = at.Add(time.Second)
		tx := store.Begin(s, s.Index()+1, at)
		if err := errors.Join(fn(tx), history.Record(tx, history.Author{Who: author})); err != nil {
			t.Fatal(err)
		}
		s = tx.Commit(s.Index() + 1)
	}
	set := func(author, name, image string) {
		t.Helper()
		do(author, func(tx *store.Tx) error {
			next := web(image)
			next.Id, next.Spec.Annotations = name, &api.Annotations{Name: "shop_" + name, Labels: map[string]string{stackname.Label: "shop"}}
			if old := tx.Snapshot().Service(name); old != nil {
				next.Meta = old.GetMeta()
				return tx.Update(next)
			}
			return tx.Create(next)
		})
	}
	remove := func(author, name string) {
		t.Helper()
		do(author, func(tx *store.Tx) error { return tx.Remove(model.Services, name) })
	}
	show := func() string {
		list := history.OfStack(s, "shop")
		current := history.CurrentOfStack(s, "shop", list)
		out := ""
		for i, r := range list {
			out += fmt.Sprint(r.Number, " ", r.Who)
			for _, spec := range r.Specs {
				out += " " + spec.GetAnnotations().GetName() + "=" + spec.GetTask().GetContainer().GetImage()
			}
			if i == current {
				out += " *"
			}
			out += "\n"
		}
		return out
	}
	want := func(text string) {
		t.Helper()
		if got := show(); got != text {
			t.Errorf("got\n%swant\n%s", got, text)
		}
	}
	set("ann", "web", "web:1")
	set("ann", "db", "db:1")
	want("1 ann shop_db=db:1 shop_web=web:1 *\n")
	set("ann", "web", "web:2") // again: another deployment
	set("bob", "db", "db:2")
	remove("bob", "web")
	set("bob", "web2", "web:3")
	want(`3 bob shop_db=db:2 shop_web2=web:3 *
2 ann shop_db=db:1 shop_web=web:2
1 ann shop_db=db:1 shop_web=web:1
`)
	at = at.Add(time.Hour)
	set("bob", "new", "new:1")
	set("bob", "db", "db:1")
	want(`4 bob shop_db=db:1 shop_new=new:1 shop_web2=web:3 *
3 bob shop_db=db:2 shop_web2=web:3
2 ann shop_db=db:1 shop_web=web:2
1 ann shop_db=db:1 shop_web=web:1
`)
	for i := range history.Kept { // what a service was is forgotten, and so what the stack was
		set("bob", "db", fmt.Sprint("db:1", i))
	}
	if list := history.OfStack(s, "shop"); len(list) != history.Kept || list[0].Number != 14 {
		t.Errorf("%d revisions are left:\n%s", len(list), show())
	}
	do("bob", func(tx *store.Tx) error { // another stack's from now on
		next := model.Clone(tx.Snapshot().Service("new"))
		next.GetSpec().GetAnnotations().Labels[stackname.Label] = "other"
		return tx.Update(next)
	})
	for _, name := range []string{"web2", "db", "new"} {
		remove("bob", name)
	}
	for _, kind := range []string{model.StackKind, model.RevisionKind} {
		for r := range s.Below(kind) {
			t.Errorf("%s is left of a removed stack", r.GetAnnotations().GetName())
		}
	}
}
