package model

import (
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// FormerMountsLabel lists, on a task of a service with StayLabel, the paths at which earlier tasks kept their data and
// this one mounts nothing. Its value is a JSON object from each such path to the source that was mounted there.
const FormerMountsLabel = "skep.former-mounts"

// FormerMounts returns the sources in a task's FormerMountsLabel, by path.
func FormerMounts(t *api.Task) map[string]string {
	var former map[string]string
	if value := t.GetAnnotations().GetLabels()[FormerMountsLabel]; value != "" {
		_ = json.Unmarshal([]byte(value), &former) // only SetFormerMounts writes it
	}
	return former
}

// SetFormerMounts sets the FormerMountsLabel of a new task from that of the service's previous one, and from its mounts.
// A source that the service has dropped counts only if no other is left, as the program may no longer need it.
func SetFormerMounts(t, previous *api.Task) {
	spec, former := t.GetSpec(), map[string]string{}
	keep := func(target, source string) {
		if !mountCovers(spec, target) && (MountTarget(spec, source) != "" || !HasWritableMount(spec)) {
			former[target] = source
		}
	}
	corrected := false // if so, the previous task's paths were the wrong ones
	for target, source := range FormerMounts(previous) {
		keep(target, source)
		corrected = corrected || mountCovers(spec, target)
	}
	for _, m := range previous.GetSpec().GetContainer().GetMounts() {
		if !corrected && PersistsWrites(m) {
			keep(path.Clean(m.GetTarget()), m.GetSource())
		}
	}
	if len(former) > 0 {
		value, _ := json.Marshal(former) // strings always encode
		SetTaskLabel(t, FormerMountsLabel, string(value))
	}
}

// MountTarget returns the path at which a task can write to a source, or "".
func MountTarget(spec *api.TaskSpec, source string) string {
	for _, m := range spec.GetContainer().GetMounts() {
		if PersistsWrites(m) && m.GetSource() == source {
			return path.Clean(m.GetTarget())
		}
	}
	return ""
}

// mountCovers reports whether a task has a mount of any kind at a clean path or above it.
func mountCovers(spec *api.TaskSpec, target string) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), func(m *api.Mount) bool {
		return strings.HasPrefix(target+"/", path.Clean(m.GetTarget())+"/")
	})
}
