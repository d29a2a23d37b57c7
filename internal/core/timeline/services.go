package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/model"
)

// maxChanges bounds the settings that the event of an update names.
const maxChanges = 3

func (d *deriver) service(old, v *api.Service) {
	either := cmp.Or(v, old)
	if model.OneOffOf(either.GetSpec().GetAnnotations()) != "" { // its run has an event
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
	default:
		if !proto.Equal(old.GetSpec(), v.GetSpec()) {
			d.specChanged(model.Clone(about), old, v)
		}
		d.statusChanged(about, old.GetUpdateStatus(), v.GetUpdateStatus())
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
	if i := slices.IndexFunc(changes, func(c model.SpecChange) bool { return c.What == "image" }); i > 0 {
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
	case revision.Restores, v.GetUpdateStatus().GetState() == api.UpdateStatus_ROLLBACK_STARTED:
		d.add(about, "update-rolled-back", Warning, "Service %s rolled back%s", name, what)
	case len(changes) == 1 && changes[0].What == "replicas":
		d.add(about, "service-scaled", Info, "Service %s scaled from %d to %d", name, from, to)
	default:
		d.add(about, "service-updated", Info, "Service %s updated%s", name, what)
	}
}

func (d *deriver) statusChanged(about *skepv1.Event, old, status *api.UpdateStatus) {
	name, message := about.GetService(), lifecycle.WithoutOutput(status.GetMessage())
	if strings.HasPrefix(old.GetMessage(), model.CanaryInProgress) && strings.HasPrefix(message, model.CanaryPromoted) {
		d.add(about, "canary-promoted", Info, "Canary of %s promoted", name)
	}
	what, level := "Update", Error
	if state := status.GetState(); state == api.UpdateStatus_ROLLBACK_PAUSED || state == api.UpdateStatus_ROLLBACK_COMPLETED {
		what = "Rollback"
	}
	switch status.GetState() {
	case old.GetState(), api.UpdateStatus_UNKNOWN, api.UpdateStatus_UPDATING, api.UpdateStatus_ROLLBACK_STARTED:
	case api.UpdateStatus_COMPLETED, api.UpdateStatus_ROLLBACK_COMPLETED:
		d.add(about, "update-completed", Info, "%s of %s completed", what, name)
	case api.UpdateStatus_PAUSED, api.UpdateStatus_ROLLBACK_PAUSED:
		_, why, _ := strings.Cut(message, " paused")
		if why == "" {
			level = Info // by a user
		} else if strings.HasPrefix(why, " due to failure") { // its event is just before this one
			why = " because a task failed"
		}
		d.add(about, "update-paused", level, "%s of %s paused%s", what, name, why)
	}
}
