package admission

import (
	"fmt"
	"iter"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/warning"
)

// Warnings returns what a user should know about an admitted service: labels that have no effect, addresses that no
// node has, rule violations that do not block it, and risks to its data and its tasks. old is nil for a new service.
func Warnings(s *store.Snapshot, old, spec *api.ServiceSpec) []warning.Warning {
	return slices.Concat(
		warning.List(warning.Label, labels.ServiceWarnings(spec)...),
		warning.List(warning.Network, ports.AbsentWarnings(s, spec)...),
		warning.List(warning.Policy, admissionrules.Warnings(spec.GetAnnotations().GetName(), admissionrules.Of(s).Check(old, spec))...),
		warning.List(warning.Policy, swarmpolicy.Warnings(s, spec)...),
		warning.List(warning.Policy, inputWarnings(s, old, spec)...),
		warning.List(warning.Label, cronjobWarnings(spec)...),
		warning.List(warning.SecondWriter, WriterWarnings(spec)...),
		warning.List(warning.Placement, moveWarnings(s, spec)...),
		warning.List(warning.Volume, clusterMountWarnings(s, spec)...),
		DataWarnings(old, spec),
		stackcopies.NetworkWarnings(s, old, spec),
		warning.List(warning.Auth, authWarnings(old, spec)...),
		warning.List(warning.Volume, volumes.Warnings(s, old, spec)...),
		warning.List(warning.HostPath, hostdirs.StaleMounts(spec, eligibleNodes(s, spec))...),
		warning.List(warning.Placement, globalWarnings(s, old, spec)...),
		warning.List(warning.Backup, backups.Warnings(s, spec)...),
	)
}

// eligibleNodes returns the nodes that meet the constraints of a service.
func eligibleNodes(s *store.Snapshot, spec *api.ServiceSpec) iter.Seq[*api.Node] {
	return func(yield func(*api.Node) bool) {
		constraints, _ := teams.Constraints(s, spec) // validated when stored
		for n := range s.Whole().Nodes() {
			if constraint.MatchAll(constraints, n) && !yield(n) {
				return
			}
		}
	}
}

// globalWarnings warns of new constraints that stop a global service on all nodes. They are accepted, because that is
// how a global service is switched off.
func globalWarnings(s *store.Snapshot, old, spec *api.ServiceSpec) []string {
	matches := func(spec *api.ServiceSpec) bool {
		for n := range eligibleNodes(s, spec) {
			if n.GetSpec().GetAvailability() != api.NodeSpec_DRAIN && n.GetStatus().GetState() != api.NodeStatus_DOWN {
				return true
			}
		}
		return false
	}
	if old.GetGlobal() == nil || matches(spec) || !matches(old) {
		return nil
	}
	return []string{fmt.Sprintf("service %s is global, and no available node matches its new constraints (%s): all its tasks stop, "+
		"and the update is not rolled back. Correct the constraints, or ignore this warning to switch the service off",
		spec.GetAnnotations().GetName(), strings.Join(spec.GetTask().GetPlacement().GetConstraints(), ", "))}
}

// WriterWarnings warns of a service whose old and new task write to the same storage during an update or rollback.
func WriterWarnings(spec *api.ServiceSpec) []string {
	if model.IsJob(spec) || volumespec.Fenced(spec.GetAnnotations()) { // these never start first
		return nil
	}
	var during string
	switch {
	case spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST:
		during = "an update"
	case spec.GetRollback().GetOrder() == api.UpdateConfig_START_FIRST:
		during = "a rollback"
	default:
		return nil
	}
	var shared []string
	var ifSafe string
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		source := m.GetSource()
		switch {
		case !volumespec.PersistsWrites(m), volumespec.CopiesOf(m) == volumespec.CopiesShared:
		case m.GetType() == api.Mount_BIND && !strings.HasSuffix(source, ".sock"):
			shared = append(shared, "bind mount "+source)
		case m.GetType() == api.Mount_VOLUME: // the sharing mode of a cluster volume decides for itself
			shared = append(shared, "volume "+source)
			ifSafe = ". If several tasks may write to it, as with uploads, give the volume the label " + volumes.SharedLabel
		}
	}
	if len(shared) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("service %s has order start-first and a writable %s: during %s two tasks write to it at once, "+
		"which corrupts a database. Use order stop-first, or mount it read-only%s",
		spec.GetAnnotations().GetName(), strings.Join(shared, " and "), during, ifSafe)}
}

// DataWarnings warns of changes by which a service would run without its data or its backups. Old is nil for a new
// service.
func DataWarnings(old, spec *api.ServiceSpec) []warning.Warning {
	name, stays := spec.GetAnnotations().GetName(), volumespec.Stays(spec.GetAnnotations())
	list := backups.EndWarnings(old, spec)
	if volumespec.HasStandby(old.GetAnnotations()) && !volumespec.HasStandby(spec.GetAnnotations()) {
		list = append(list,
			fmt.Sprintf("service %s loses the label %s, so its volumes are no longer copied to another node", name, volumespec.StandbyIntervalLabel))
	}
	if volumespec.Stays(old.GetAnnotations()) && !stays {
		list = append(list,
			fmt.Sprintf("service %s loses the label %s: when its node is down, it may start elsewhere without its data", name, volumespec.StayLabel))
	}
	return append(warning.List(warning.ProtectionEnds, list...), mountWarnings(old, spec)...)
}

// mountWarnings warns of the paths at which a service no longer finds what it has written.
func mountWarnings(old, spec *api.ServiceSpec) (list []warning.Warning) {
	name, mounts := spec.GetAnnotations().GetName(), spec.GetTask().GetContainer().GetMounts()
	for _, was := range old.GetTask().GetContainer().GetMounts() {
		atTarget := func(m *api.Mount) bool { return path.Clean(m.GetTarget()) == path.Clean(was.GetTarget()) }
		isSame := func(m *api.Mount) bool {
			return atTarget(m) && m.GetSource() == was.GetSource() && subpathOf(m) == subpathOf(was)
		}
		switch {
		case !HoldsData(was):
		case !slices.ContainsFunc(mounts, atTarget):
			text := fmt.Sprintf("service %s now mounts nothing at %s, where %s was: a program that still uses that path "+
				"does not find its data, and what it writes there is lost", name, was.GetTarget(), mountName(was))
			list = append(list, warning.Warning{Code: warning.MountRemoved, Text: text, Target: was.GetTarget()})
		case !slices.ContainsFunc(mounts, isSame):
			text := fmt.Sprintf("service %s no longer mounts %s at %s: its data is not copied to the mount that replaces it",
				name, mountName(was), was.GetTarget())
			list = append(list, warning.Warning{Code: warning.MountReplaced, Text: text, Target: was.GetTarget()})
		}
	}
	return list
}

// HoldsData reports whether a mount may have data that tasks have written, and that their successors expect.
// Implicit volumes do not count: a plan looks at their files.
func HoldsData(m *api.Mount) bool {
	return volumespec.PersistsWrites(m) && !volumespec.IsImplicit(m) && (m.GetType() != api.Mount_BIND || hostpath.MayHoldData(m.GetSource()))
}

func subpathOf(m *api.Mount) string { return path.Clean(m.GetVolumeOptions().GetSubpath()) }

func mountName(m *api.Mount) string {
	if m.GetType() == api.Mount_BIND {
		return m.GetSource()
	}
	if subpath := subpathOf(m); subpath != "." {
		return subpath + " of volume " + m.GetSource()
	}
	return "volume " + m.GetSource()
}

// authWarnings warns of a change that opens a protected route, or that affects the users of an authentication server.
func authWarnings(old, spec *api.ServiceSpec) []string {
	before, after := old.GetAnnotations().GetLabels(), spec.GetAnnotations().GetLabels()
	loses := func(label, effect string) []string {
		return []string{fmt.Sprintf("service %s loses the label %s, so %s", spec.GetAnnotations().GetName(), label, effect)}
	}
	switch {
	case routespec.LosesAuth(old, spec):
		return loses(routes.AuthLabel, "its routes no longer need a sign-in")
	case before[routes.AuthServerLabel] == "true" && after[routes.AuthServerLabel] != "true":
		return loses(routes.AuthServerLabel, "the routes that it protects refuse all requests")
	case before[routes.SessionCookiesLabel] != "" && after[routes.SessionCookiesLabel] == "":
		return loses(routes.SessionCookiesLabel, "other services receive its sessions, and the routes of other owners cannot use it")
	default:
		return nil
	}
}
