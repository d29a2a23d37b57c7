package timeline

import (
	"fmt"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// The types of events that this package treats specially.
const (
	leaderChanged    = "leader-changed"
	nodeBack         = "node-back"
	taskFailed       = "task-failed"
	tasksRescheduled = "tasks-rescheduled"
	tasksLost        = "tasks-lost"
)

// maxText bounds the text of an event, in characters.
const maxText = 300

// Entry is an event that is not stored yet.
type Entry struct {
	Event *skepv1.Event
	// Index is at most the raft index of the change that the event describes.
	Index uint64
}

// Derive returns the events for the changes that led from the raft index from to the state s, in order.
// now is the time of events whose change has none.
func Derive(s *store.Snapshot, from uint64, changes []model.Event, now time.Time) []Entry {
	d := deriver{state: s, index: from + 1}
	for _, c := range changes {
		d.at = now
		if c.New != nil { // a removal has neither version nor time
			d.index, d.at = max(d.index, c.New.GetMeta().GetVersion().GetIndex()+1), c.New.GetMeta().GetUpdatedAt().AsTime()
		}
		switch c.Table { //nolint:exhaustive // other tables have no events
		case model.Tasks:
			d.task(both[*api.Task](c))
		case model.Nodes:
			d.node(both[*api.Node](c))
		case model.Services:
			d.service(both[*api.Service](c))
		case model.Clusters:
			d.cluster(both[*api.Cluster](c))
		case model.Secrets:
			d.secret(both[*api.Secret](c))
		case model.Resources:
			d.record(both[*api.Resource](c))
		}
	}
	if len(d.entries) == 0 {
		return nil
	}
	return d.entries
}

func both[T model.Object](c model.Event) (old, updated T) {
	old, _ = c.Old.(T)
	updated, _ = c.New.(T)
	return old, updated
}

// deriver collects the events of a series of changes.
type deriver struct {
	state     *store.Snapshot // after all changes
	index     uint64          // of the current change
	at        time.Time
	entries   []Entry
	succeeded []*api.Service // the jobs without a schedule that have their event
}

// add completes and adds an event. about has the names of its objects, and its author.
func (d *deriver) add(about *skepv1.Event, code, level, format string, args ...any) {
	e := model.Clone(about)
	e.Time, e.Type, e.Level, e.Text, e.Count = timestamppb.New(d.at), code, level, oneLine(fmt.Sprintf(format, args...)), 1
	d.entries = append(d.entries, Entry{Event: e, Index: d.index})
}

// oneLine makes a text a single bounded line of printable characters.
func oneLine(text string) string {
	runes := []rune(strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " "))
	if len(runes) > maxText {
		return string(runes[:maxText-1]) + "…"
	}
	return string(runes)
}

func aboutService(a *api.Annotations) *skepv1.Event {
	return &skepv1.Event{Service: a.GetName(), Stack: stackname.FromLabel(a)}
}

// aboutNamed is aboutService for a service that is known by name, and may have been removed.
func (d *deriver) aboutNamed(name string) *skepv1.Event {
	about := aboutService(d.state.Service(d.state.IDByName(model.Services, name)).GetSpec().GetAnnotations())
	about.Service = name
	return about
}

func (d *deriver) secret(old, s *api.Secret) {
	a := s.GetSpec().GetAnnotations()
	if version := a.GetLabels()[secretspec.SecretVersionLabel]; version != "" && secretspec.FormerValueOf(s) == "" {
		about := &skepv1.Event{Secret: a.GetName(), Stack: stackname.FromLabel(a)}
		if old == nil && version != "1" {
			d.add(about, "secret-rotated", Info, "Secret %s rotated to version %s", a.GetName(), version)
		} else if secretspec.FormerValueOf(old) != "" {
			d.add(about, "secret-rotated", Info, "Secret %s rolled back to version %s", a.GetName(), version)
		}
	}
}
