package planfmt

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// RevisionChanges lists the changes of a service's revision for a table. If the revision has a message, which says more
// than a digest does, another digest of the same image is just a new image.
func RevisionChanges(changes []*skepv1.SettingChange, message string) string {
	return strings.Join(revisionChanges(changes, message), "; ")
}

func revisionChanges(changes []*skepv1.SettingChange, message string) []string {
	texts := make([]string, len(changes))
	for i, c := range changes {
		texts[i] = ShortDigests(Change(c))
		if message != "" && isNewDigest(c) {
			texts[i] = "new image"
		}
	}
	return texts
}

func isNewDigest(c *skepv1.SettingChange) bool {
	from, _, _ := strings.Cut(c.GetFrom(), "sha256:")
	to, _, hasDigest := strings.Cut(c.GetTo(), "sha256:")
	return c.GetWhat() == "image" && c.GetFrom() != "" && hasDigest && from == to
}

// RevisionSteps is RevisionChanges for a stack. Services with the same changes are listed together.
func RevisionSteps(steps []*skepv1.PlannedStep, message string) string {
	type group struct {
		action, changes string
		names           []string
	}
	var groups []*group
	for _, s := range steps {
		g := &group{action: s.GetAction(), changes: strings.Join(revisionChanges(s.GetChanges(), message), ", ")}
		if at := slices.IndexFunc(groups, func(o *group) bool { return o.action == g.action && o.changes == g.changes }); at >= 0 {
			g = groups[at]
		} else {
			groups = append(groups, g)
		}
		g.names = append(g.names, s.GetName())
	}
	texts := make([]string, len(groups))
	for i, g := range groups {
		names := strings.Join(g.names, ", ")
		texts[i] = names + ": " + g.changes
		if g.changes == "" {
			texts[i] = g.action + " " + names
		}
	}
	return strings.Join(texts, "; ")
}
