package imagecopies

import (
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// Access is the private repository under whose name a task uses an image, or "" for any other name. A repository is
// private if a stack has credentials for its registry. Users' access to it is checked by name, so knowing a digest must
// not be enough to have the image copied under another name.
type Access string

// accessOf returns the Access of each name by which a task uses an image.
func accessOf(s *store.Snapshot, t *api.Task, digest string) (all []Access) {
	for _, image := range imagespec.ImagesOf(t.GetSpec().GetContainer()) {
		switch {
		case Digest(image) != digest:
		case len(logins.Stacks(s, image)) == 0:
			all = append(all, "")
		default:
			all = append(all, Access(WithoutTag(image)))
		}
	}
	return all
}

// WithoutTag returns an image reference without its tag and digest.
func WithoutTag(image string) string {
	name, _, _ := strings.Cut(image, "@")
	if tag := strings.LastIndex(name, ":"); tag > strings.LastIndex(name, "/") {
		return name[:tag]
	}
	return name
}

// AccessOf returns the Access of a node's request for an image: the one that all its tasks that wait for the image have
// in common, or else "". A request does not say which of them it is for.
func AccessOf(s *store.Snapshot, tasks []*api.Task, digest string) Access {
	var all []Access
	for _, t := range tasks {
		if !Had(t) && t.GetStatus().GetState() <= api.TaskState_RUNNING {
			all = append(all, accessOf(s, t, digest)...)
		}
	}
	all = slices.Compact(all)
	if len(all) != 1 {
		return ""
	}
	return all[0]
}

// Holders returns the sorted IDs of the nodes that are up, should have an image, and may send it for an Access.
func Holders(s *store.Snapshot, digest string, access Access) []string {
	ids := map[string]bool{}
	for _, id := range Kept(s)[digest].GetNodeIds() {
		ids[id] = true
	}
	for t := range s.Tasks() {
		if Had(t) && !ids[t.GetNodeId()] && slices.ContainsFunc(accessOf(s, t, digest), func(a Access) bool { return a == "" || a == access }) {
			ids[t.GetNodeId()] = true
		}
	}
	maps.DeleteFunc(ids, func(id string, _ bool) bool { return !Up(s.Node(id)) })
	return slices.Sorted(maps.Keys(ids))
}
