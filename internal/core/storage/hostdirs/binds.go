package hostdirs

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// Bind is a task's use of a host path that may hold data.
type Bind struct {
	Path     string
	ReadOnly bool
}

// Binds returns the bind mounts of a task, one for each path, except for system paths and templates.
func Binds(spec *api.TaskSpec) (list []Bind) {
	for _, m := range spec.GetContainer().GetMounts() {
		if m.GetType() != api.Mount_BIND || !hostpath.MayHoldData(m.GetSource()) || strings.Contains(m.GetSource(), "{{") {
			continue
		}
		b := Bind{path.Clean(m.GetSource()), m.GetReadonly()}
		if i := slices.IndexFunc(list, b.samePath); i >= 0 {
			list[i].ReadOnly = list[i].ReadOnly && b.ReadOnly
		} else {
			list = append(list, b)
		}
	}
	return list
}

// IsWritten reports whether a mount lets a task write data to a path of its node. Logs do not count.
func IsWritten(m *api.Mount) bool {
	source := m.GetSource()
	isWritable := m.GetType() == api.Mount_BIND && volumespec.PersistsWrites(m)
	return isWritable && hostpath.MayHoldData(source) && !hostpath.Within("/var/log", source)
}

// Writes reports whether any mount of a task IsWritten.
func Writes(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsWritten)
}

func (b Bind) samePath(other Bind) bool { return b.Path == other.Path }

// Shares reports whether one of two mounts on the same node would see what is written to the other.
func (b Bind) Shares(other Bind) bool {
	return (!b.ReadOnly || !other.ReadOnly) && hostpath.Overlap(b.Path, other.Path)
}

// Labeled returns the directories in a task's volumespec.HostDirsLabel that it mounts.
func Labeled(service *api.Annotations, spec *api.TaskSpec) []string {
	return slices.DeleteFunc(volumespec.HostDirs(service.GetLabels()), func(dir string) bool {
		return !slices.ContainsFunc(Binds(spec), Bind{Path: dir}.samePath)
	})
}

// single reports whether a service has at most one replica.
func single(spec *api.ServiceSpec) bool {
	policy, _ := autoscale.Of(spec) // validated when stored
	return model.Replicas(spec) <= 1 && policy.Max <= 1
}

// allows reports whether the constraints of a service and its team allow a node of the swarm.
func allows(s *store.Snapshot, spec *api.ServiceSpec, nodeID string) bool {
	constraints, _ := teams.Constraints(s.Whole(), spec) // validated when stored
	return s.Node(nodeID) != nil && constraint.MatchAll(constraints, s.Node(nodeID))
}

func down(n *api.Node) bool { return n == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN }
