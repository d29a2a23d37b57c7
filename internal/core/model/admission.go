package model

import "github.com/skep-dev/skep/api"

// NoRootLabel marks a task whose node must check that its container does not start as root. The value is "enforce"
// or "warn". As an engine label, it advertises that the node supports this check.
const NoRootLabel = "skep.no-root"

// ConfinedLabel marks a task whose node must check where the sources of its mounts lead. The value is a JSON array that
// has for each mount the directory that its source must be in, or "".
const ConfinedLabel = "skep.confined"

// RootNote is appended to the status message of a running task that started as root under a warning rule.
const RootNote = ", as root"

// SetTaskLabel sets a label on the task itself, as opposed to its service.
func SetTaskLabel(t *api.Task, key, value string) {
	if t.GetAnnotations() == nil {
		t.Annotations = new(api.Annotations)
	}
	if t.GetAnnotations().GetLabels() == nil {
		t.Annotations.Labels = map[string]string{}
	}
	t.Annotations.Labels[key] = value
}
