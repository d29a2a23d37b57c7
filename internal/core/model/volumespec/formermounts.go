package volumespec

import (
	"encoding/json"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

// FormerMountsLabel lists, on a task of a protected service, the paths at which earlier tasks kept their data and this
// one does not. Its value is a JSON object from each such path to a FormerMount.
const FormerMountsLabel = "skep.former-mounts"

// FormerMount describes a path from which a volume or a bind mount has moved.
type FormerMount struct {
	Source string `json:"source"`
	// Since is a time, by the node's clock, from which on only tasks with the present path have written to the source. It is
	// zero for the first of them.
	Since time.Time `json:"since,omitzero"`
}

// UsedFormerMount reports whether a task was stopped because it wrote to a former mount. It is not restarted, as its
// successor would again accept data and lose it.
func UsedFormerMount(t *api.Task) bool {
	return t.GetAnnotations().GetLabels()[FormerMountsLabel] != "" && reason.OfTask(t).Has(reason.FormerMount)
}

// FormerMounts returns the content of a task's FormerMountsLabel.
func FormerMounts(t *api.Task) map[string]FormerMount {
	var former map[string]FormerMount
	if value := t.GetAnnotations().GetLabels()[FormerMountsLabel]; value != "" {
		_ = json.Unmarshal([]byte(value), &former) // only SetFormerMounts writes it
	}
	return former
}

// SetFormerMounts sets the FormerMountsLabel of a new task from that of the service's previous one, and from its mounts.
// A source that the service has dropped counts only if no other is left, as the program may no longer need it.
func SetFormerMounts(t, previous *api.Task) {
	spec, former := t.GetSpec(), map[string]FormerMount{}
	hasOtherData := slices.ContainsFunc(spec.GetContainer().GetMounts(), persistsInNamed)
	keep := func(target string, m FormerMount) {
		if !mountReplaced(spec, target, m.Source) && (MountTarget(spec, m.Source) != "" || !hasOtherData) {
			former[target] = m
		}
	}
	for target, m := range FormerMounts(previous) {
		switch {
		case MountTarget(spec, m.Source) != MountTarget(previous.GetSpec(), m.Source):
			m.Since = time.Time{}
		case m.Since.IsZero() && model.Started(previous):
			m.Since = previous.GetStatus().GetTimestamp().AsTime()
		}
		keep(target, m)
	}
	for _, m := range previous.GetSpec().GetContainer().GetMounts() {
		if persistsInNamed(m) {
			keep(path.Clean(m.GetTarget()), FormerMount{Source: m.GetSource()})
		}
	}
	if len(former) > 0 {
		value, _ := json.Marshal(former) // strings and recent times always encode
		model.SetTaskLabel(t, FormerMountsLabel, string(value))
	}
}

// persistsInNamed is PersistsWrites for the mounts that a user has chosen.
func persistsInNamed(m *api.Mount) bool { return PersistsWrites(m) && !IsImplicit(m) }

// MountTarget returns the path at which a task can write to a source, or "".
func MountTarget(spec *api.TaskSpec, source string) string {
	for _, m := range spec.GetContainer().GetMounts() {
		if PersistsWrites(m) && m.GetSource() == source {
			return path.Clean(m.GetTarget())
		}
	}
	return ""
}

// mountReplaced reports whether a task has a mount at a clean path, or one of another source above it. The same source
// above it does not count: the image may declare an anonymous volume at the path.
func mountReplaced(spec *api.TaskSpec, target, source string) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), func(m *api.Mount) bool {
		at := path.Clean(m.GetTarget())
		return !IsImplicit(m) && (at == target || m.GetSource() != source && strings.HasPrefix(target, at+"/"))
	})
}
