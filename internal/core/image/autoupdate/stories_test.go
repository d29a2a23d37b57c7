package autoupdate

import (
	"cmp"
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs testdata/*.txt on a service that follows its tag every hour. A digest is written as one of its
// letters, as in web:1@a. The commands are:
//
//	deploy IMAGE [FILE]  a user's update, with the image that the client sends and the one in the compose file
//	rollback IMAGE       an automatic rollback
//	schedule WORDS       a user changes the schedule
//	status STATE         sets the update status
//	push DIGEST          moves the tag; - makes the registry fail
//	wait TIME, explain   let time pass, which may be negative, and print the notes
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		w := &story{t: t, state: store.Empty(), clock: time.Date(2030, 1, 1, 0, 10, 0, 0, time.UTC)}
		return func(_ int, words []string) []string {
			w.out = nil
			w.execute(words[0], append(words[1:], "", ""))
			w.decide()
			return w.out
		}
	})
}

type story struct {
	t      *testing.T
	state  *store.Snapshot
	clock  time.Time
	pushed string
	out    []string
}

func long(image string) string {
	if name, letter, ok := strings.Cut(image, "@"); ok {
		return name + "@sha256:" + strings.Repeat(letter, 64)
	}
	return image
}

func (w *story) write(fn func(*store.Tx) error) {
	w.t.Helper()
	tx := store.Begin(w.state, w.state.Index()+1, w.clock)
	if err := fn(tx); err != nil {
		w.t.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

func (w *story) put(who, image, file string) {
	old := w.state.Service("web")
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web", Labels: map[string]string{
			workload.FollowLabel: "@hourly", stackImageLabel: cmp.Or(file, old.GetSpec().GetAnnotations().GetLabels()[stackImageLabel]),
		}},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: image}}},
	}
	if err := Check(spec); err != nil {
		w.out = append(w.out, err.Error())
		return
	}
	if who == "ann" {
		KeepImage(old.GetSpec(), spec)
	}
	w.write(func(tx *store.Tx) error {
		put := tx.Update
		if old == nil {
			put = tx.Create
		}
		return cmp.Or(put(&api.Service{Id: "web", Meta: model.Clone(old.GetMeta()), Spec: spec}), history.Record(tx, history.Author{Who: who}))
	})
	name, digest, _ := strings.Cut(imageOf(spec), "sha256:")
	w.out = append(w.out, w.clock.Format("15:04 ")+who+": "+name+digest[:min(1, len(digest))])
}

func (w *story) execute(command string, args []string) {
	switch command {
	case "deploy":
		w.put("ann", long(args[0]), long(args[1]))
	case "rollback":
		w.put(history.AutomaticRollback, long(args[0]), "")
	case "schedule":
		s := model.Clone(w.state.Service("web"))
		s.Spec.Annotations.Labels[workload.FollowLabel] = strings.Join(args, " ")
		w.write(func(tx *store.Tx) error { return tx.Update(s) })
	case "status":
		s := model.Clone(w.state.Service("web"))
		s.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_UpdateState(api.UpdateStatus_UpdateState_value[args[0]])}
		w.write(func(tx *store.Tx) error { return tx.Update(s) })
	case "push":
		w.pushed = args[0]
	case "wait":
		d, _ := time.ParseDuration(args[0])
		w.clock = w.clock.Add(d)
	case "explain":
		w.out = Notes(w.state, w.state.Service("web"), w.clock)
	default:
		w.t.Fatalf("unknown command %s", command)
	}
}

func (w *story) decide() {
	service := w.state.Service("web")
	p := Decide(w.state, service, w.clock)
	if p.Ask {
		var failure error
		if w.pushed == "-" {
			failure = errors.New("connection refused")
		}
		w.out = append(w.out, w.clock.Format("15:04 ")+"asks for "+p.Record.GetTag())
		if image := Answer(w.state, service, p.Record, w.clock, long("@" + w.pushed)[1:], failure); image != "" {
			w.put(Author, image, "")
		}
	}
	if p.Record != nil {
		w.write(func(tx *store.Tx) error { return Records().Put(tx, rand.Reader, "web", p.Record) })
	}
}
