package deploy

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
)

// This file says why an update restarts a service. It names settings, and never their values.

// maxNamedSettings bounds the settings that a reason lists.
const maxNamedSettings = 3

func isImageChange(c *skepv1.SettingChange) bool { return c.GetWhat() == "image" }

// restartReason returns a text such as "restarts: its tag has a new image", or "" if a step replaces no task.
// isBuilt is set if the deployment has built the service's image.
func restartReason(step *skepv1.PlannedStep, isBuilt bool) string {
	isScaled := slices.ContainsFunc(step.GetChanges(), func(c *skepv1.SettingChange) bool { return c.GetWhat() == "replicas" })
	var verb string
	switch {
	case step.GetCanaries() > 0:
		verb = "starts canaries"
	case step.GetReplaced() > 0:
		verb = "restarts"
	case len(step.GetChanges()) == 0:
		return ""
	case step.GetRunsAgain(), step.GetAdded() > 0 && !isScaled: // the latter replaces a task that has ended
		verb = "runs again"
	default:
		return ""
	}
	var causes []string
	if i := slices.IndexFunc(step.GetChanges(), isImageChange); i >= 0 {
		causes = append(causes, imageCause(step.GetChanges()[i], isBuilt))
	}
	if names := changedSettings(step); len(names) > 0 {
		causes = append(causes, phrase.First(maxNamedSettings, names)+" changed")
	}
	if len(causes) == 0 {
		return verb + ": its tasks have an earlier definition"
	}
	return verb + ": " + strings.Join(causes, "; ")
}

func imageCause(c *skepv1.SettingChange, isBuilt bool) string {
	switch {
	case tagOf(c.GetFrom()) != tagOf(c.GetTo()):
		return "the file names another image"
	case isBuilt:
		return "the build made a new image"
	case !strings.Contains(c.GetFrom(), "@"):
		return "its tag is now pinned to a digest"
	}
	return "its tag has a new image"
}

// changedSettings returns the names of the settings, other than the image, that may be why tasks are replaced. Few
// labels and no settings of updates replace a task, so they count only if nothing else has changed.
func changedSettings(step *skepv1.PlannedStep) []string {
	hasImage := slices.ContainsFunc(step.GetChanges(), isImageChange)
	var likely, others []string
	for _, c := range step.GetChanges() {
		name := strings.TrimPrefix(c.GetWhat(), "rotation of ")
		switch first, _, _ := strings.Cut(name, " "); {
		case name == "image", name == "replicas", name == "placement platforms" && hasImage:
		case first == "label", first == "update", first == "rollback":
			others = append(others, name)
		default:
			likely = append(likely, name)
		}
	}
	if len(likely) > 0 || hasImage {
		return likely
	}
	return others
}
