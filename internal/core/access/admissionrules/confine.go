package admissionrules

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

const noBindMounts = "no-bind-mounts"

// Confined returns for each mount of a task the directory that its source must be in, once the node has expanded its
// templates and resolved its symbolic links, or "". Those are the directories that the rule no-bind-mounts allows.
// The result is nil if no mount is confined.
func (s Set) Confined(t *api.Task) []string {
	mounts := t.GetSpec().GetContainer().GetMounts()
	var confined []string
	for _, set := range s.Settings(Rule{Name: noBindMounts}) {
		if set.GetWarn() || slices.Contains(set.GetValues(), "/") || !s.Covers(set, t.GetServiceAnnotations().GetName()) {
			continue
		}
		dirs := slices.Sorted(slices.Values(set.GetValues())) // outer ones first: a container can replace an inner one
		for i, m := range mounts {
			folder, _ := nodeFolder(m)
			if j := slices.IndexFunc(dirs, func(dir string) bool { return strings.HasPrefix(folder+"/", dir+"/") }); j >= 0 {
				if confined == nil {
					confined = make([]string, len(mounts))
				}
				confined[i] = max(confined[i], dirs[j]) // one is inside the other
			}
		}
	}
	return confined
}
