package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// maxChanges bounds the settings that the event of an update names.
const maxChanges = 3

func (d *deriver) service(old, v *api.Service) {
	either := cmp.Or(v, old)
	if workload.OneOffOf(either.GetSpec().GetAnnotations()) != "" { // its run has an event
		return
	}
	about, name := aboutService(either.GetSpec().GetAnnotations()), model.NameOf(either)
	switch {
	case old == nil:
		about.Who = d.revision(v).Who
		d.add(about, "service-created", Info, "Service %s created", name)
	case v == nil:
		about.Who = d.revision(old).Who
		d.add(about, "service-removed", Info, "Service %s removed", name)
	case !proto.Equal(old.GetSpec(), v.GetSpec()):
		d.specChanged(about, old, v)
	}
}

// revision returns the newest revision with the spec of a service, or the zero value if the history does not have it.
func (d *deriver) revision(v *api.Service) history.Revision {
	list := history.Of(d.state, v.GetId())
	if i := history.Current(v, list); i >= 0 {
		return list[i]
	}
	return history.Revision{}
}

func (d *deriver) specChanged(about *skepv1.Event, old, v *api.Service) {
	name := about.GetService()
	from, to := old.GetSpec().GetReplicated().GetReplicas(), v.GetSpec().GetReplicated().GetReplicas()
	if history.Same(old.GetSpec(), v.GetSpec()) { // revisions leave out what the autoscaler does
		if from != to {
			about.Who = "autoscaler"
			d.add(about, "service-scaled", Info, "Service %s scaled from %d to %d", name, from, to)
		}
		return
	}
	revision := d.revision(v)
	about.Who = revision.Who
	changes := history.ChangesWithConfigs(d.state, old.GetSpec(), v.GetSpec())
	if i := slices.IndexFunc(changes, func(c specdiff.SpecChange) bool { return c.What == "image" }); i > 0 {
		changes[0], changes[i] = changes[i], changes[0]
	}
	var texts []string
	for _, c := range changes[:min(len(changes), maxChanges)] {
		texts = append(texts, history.Summary(c))
	}
	what := ""
	if len(texts) > 0 {
		what = ": " + strings.Join(texts, ", ")
	}
	if len(changes) > maxChanges {
		what += fmt.Sprintf(" and %d more", len(changes)-maxChanges)
	}
	switch {
	case revision.Restores, d.beginsRollback(old, v):
		d.add(about, "update-rolled-back", Warning, "Service %s rolled back%s", name, what)
	case len(changes) == 1 && changes[0].What == "replicas":
		d.add(about, "service-scaled", Info, "Service %s scaled from %d to %d", name, from, to)
	default:
		d.add(about, "service-updated", Info, "Service %s updated%s", name, what)
	}
}

// beginsRollback reports whether a change of a service began a rollback.
func (d *deriver) beginsRollback(old, v *api.Service) bool {
	version := v.GetSpecVersion().GetIndex()
	return version != old.GetSpecVersion().GetIndex() &&
		slices.ContainsFunc(rollout.Of(d.state, cmp.Or(d.state.Service(v.GetId()), v)).GetRollouts(), func(r *skepv1.Rollout) bool {
			return rollout.IsRollback(r) && r.GetFirstSpecVersion() == version
		})
}

// rollout notes the promotion, the pause and the completion of a service's rollout. v is nil if it has been removed.
func (d *deriver) rollout(v *api.Service, before, after *rollout.Record) {
	r := rollout.Current(after)
	if v == nil || before == nil || r == nil { // a new record may describe an update that ended long ago
		return
	}
	old, name := rollout.Find(before, r.GetId()), model.NameOf(v)
	about := func() *skepv1.Event { return aboutService(v.GetSpec().GetAnnotations()) }
	if r.GetPromoted() && !old.GetPromoted() {
		d.add(about(), "canary-promoted", Info, "Canary of %s promoted", name)
	}
	what := "Update"
	if rollout.IsRollback(r) {
		what = "Rollback"
	}
	switch {
	case r.GetReplaced() != nil && old.GetReplaced() == nil:
		d.add(about(), "update-completed", Info, "%s of %s completed", what, name)
	case !r.GetPaused() || old.GetPaused():
	case !rollout.PausedByFailure(r):
		e := about()
		e.Who = r.GetPausedBy()
		d.add(e, "update-paused", Info, "%s of %s paused", what, name)
	case r.GetCause().GetCode() == skepv1.RolloutCause_CODE_TASK_FAILED: // its event is just before this one
		d.add(about(), "update-paused", Error, "%s of %s paused because a task failed", what, name)
	default:
		d.add(about(), "update-paused", Error, "%s of %s paused %s", what, name, rollout.Reason(rollout.WithoutOutput(r).GetCause()))
	}
}
