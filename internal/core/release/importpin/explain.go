package importpin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// Explain names the constraint that keeps an imported service on its node, its reason, and the steps to another node. It
// returns "" for other services. target is the ID of the node that a user has asked for, or "".
func Explain(s *store.Snapshot, service *api.Service, target string) string {
	spec := service.GetSpec()
	id := adoptedspec.Node(spec)
	if id == "" {
		return ""
	}
	n, where := s.Node(id), "a node that is no longer in the swarm"
	if n != nil {
		where = "node " + model.NodeName(n)
	}
	text := fmt.Sprintf("service %s is kept on %s by the constraint %s, which the import has added because it uses %s there. ",
		model.NameOf(service), where, adoptedspec.Constraint(id), needs(spec))
	to := cmp.Or(s.Node(target), otherNode(s, service))
	switch {
	case n.GetStatus().GetState() == api.NodeStatus_DOWN:
		return text + fmt.Sprintf("That node is down: bring it back. If it is lost, make sure that it is off, and run `skep nodes rm %s`; "+
			"status then says how to continue", nameOf(s, n))
	case to == nil:
		return text + "No other node can take it: add or activate one, and status or `skep explain` then says how to continue"
	case n == nil:
		return text + afterLoss(s, service, to)
	}
	return text + "To run it on node " + model.NodeName(to) + ", " + strings.Join(moveSteps(s, service, to), ", then ")
}

// needs describes what a service uses on its host.
func needs(spec *api.ServiceSpec) string {
	list, _ := Paths(spec.GetTask())
	if slices.ContainsFunc(spec.GetEndpoint().GetPorts(), func(p *api.PortConfig) bool { return p.GetPublishMode() == api.PortConfig_HOST }) {
		list = append(list, "ports in mode host")
	}
	if len(list) == 0 {
		return "the host's network or volumes"
	}
	return strings.Join(list, ", ")
}

// otherNode returns the node to advise for a service, or nil: the one that has its volumes, or else the first by name.
func otherNode(s *store.Snapshot, service *api.Service) *api.Node {
	constraints, _ := teams.Constraints(s.Whole(), adoptedspec.WithNode(service.GetSpec(), "")) // validated when stored
	nodes := slices.DeleteFunc(slices.Collect(s.Nodes()), func(n *api.Node) bool {
		return n.GetId() == adoptedspec.Node(service.GetSpec()) || !model.TakesTasks(n) || !constraint.MatchAll(constraints, n)
	})
	if len(nodes) == 0 {
		return nil
	}
	for _, slot := range volumes.List(s, model.NameOf(service)) {
		if n := s.Node(slot.GetCurrent().GetNodeId()); slices.Contains(nodes, n) {
			return n
		}
	}
	return slices.MinFunc(nodes, func(a, b *api.Node) int {
		return cmp.Or(cmp.Compare(model.NodeName(a), model.NodeName(b)), cmp.Compare(a.GetId(), b.GetId()))
	})
}

// nameOf returns the name by which commands find a node.
func nameOf(s *store.Snapshot, n *api.Node) string {
	if len(slices.Collect(s.NodesByHostname(model.NodeName(n)))) > 1 {
		return n.GetId()
	}
	return model.NodeName(n)
}

// files returns the paths of some services that a user must bring to another node. Sockets and system paths are there
// already.
func files(services ...*api.Service) string {
	var list []string
	for _, service := range services {
		paths, _ := Paths(service.GetSpec().GetTask())
		list = append(list, slices.DeleteFunc(paths, func(path string) bool { return !hostpath.MayHoldData(path) })...)
	}
	slices.Sort(list)
	return strings.Join(slices.Compact(list), ", ")
}

func pinStep(s *store.Snapshot, service *api.Service, to *api.Node) string {
	return fmt.Sprintf("run `skep pin %s %s`", model.NameOf(service), nameOf(s, to))
}

// afterLoss says how to run a service whose node is Lost.
func afterLoss(s *store.Snapshot, service *api.Service, to *api.Node) string {
	text := "To run it on node " + model.NodeName(to) + ", "
	if paths := files(service); paths != "" {
		text += "put your own copy of " + paths + " there, then "
	}
	slots := volumes.List(s, model.NameOf(service))
	hasVolumesThere := len(slots) > 0 && slots[0].GetCurrent().GetNodeId() == to.GetId()
	if !volumespec.HasLocalVolume(service.GetSpec().GetTask()) || hasVolumesThere {
		return text + pinStep(s, service, to)
	}
	return text + fmt.Sprintf("restore its volumes with `skep volume restore %s --node %s`, which replaces the node in the constraint. "+
		"If you start it without a restore, %s", model.NameOf(service), nameOf(s, to), pinStep(s, service, to))
}

// moveSteps returns the steps that take a service from a node that is up to another, with the imported services that share
// its volumes or directories.
func moveSteps(s *store.Snapshot, service *api.Service, to *api.Node) []string {
	group, moves := []*api.Service{service}, []string(nil)
	seen := map[string]bool{} // one move takes all users of a volume
	for i := 0; i < len(group); i++ {
		for _, other := range s.ServicesWithLabel(adoptedspec.Label) {
			isNeighbor := adoptedspec.Node(other.GetSpec()) == adoptedspec.Node(service.GetSpec())
			if isNeighbor && SharesFiles(group[i].GetSpec(), other.GetSpec()) && !slices.Contains(group, other) {
				group = append(group, other)
			}
		}
		for _, slot := range volumes.List(s, model.NameOf(group[i])) {
			current := slot.GetCurrent()
			if current.GetNodeId() != adoptedspec.Node(service.GetSpec()) {
				continue
			}
			needsMove := len(current.GetVolumes()) > 0
			for _, v := range current.GetVolumes() {
				needsMove, seen[v.GetName()] = needsMove && !seen[v.GetName()], true
				for _, consumer := range volumes.ConsumersOf(s, v.GetName()) {
					other := volumes.Service(s, consumer)
					if adoptedspec.Node(other.GetSpec()) == current.GetNodeId() && !slices.Contains(group, other) {
						group = append(group, other)
					}
				}
			}
			if needsMove {
				moves = append(moves, fmt.Sprintf("run `skep volume move %s --to %s`", volumes.SlotName(slot), nameOf(s, to)))
			}
		}
	}
	var stops, copies, pins, starts []string
	for _, member := range group {
		if _, written := Paths(member.GetSpec().GetTask()); len(written) > 0 && volumespec.Stays(member.GetSpec().GetAnnotations()) {
			return []string{fmt.Sprintf("first deploy service %s without the label %s, which also keeps it with its directories; "+
				"`skep explain %s` then lists the steps", model.NameOf(member), volumespec.StayLabel, model.NameOf(service))}
		}
		if MustStop(member.GetSpec()) && hasTask(s, member) {
			stops = append(stops, fmt.Sprintf("run `skep scale %s=0`", model.NameOf(member)))
			starts = append(starts, fmt.Sprintf("run `skep scale %s=%d`", model.NameOf(member), model.Replicas(member.GetSpec())))
		}
		pins = append(pins, pinStep(s, member, to))
	}
	if paths := files(group...); paths != "" {
		copies = []string{"copy " + paths + " to that node"}
	}
	return slices.Concat(stops, copies, pins, moves, starts)
}

// MustStop reports whether a service must have no task while it gets another node, because the next one could start
// without the newest data.
func MustStop(spec *api.ServiceSpec) bool {
	_, written := Paths(spec.GetTask())
	return spec.GetReplicated() != nil && (len(written) > 0 || volumespec.HasNodeVolume(spec.GetTask()))
}

// hasTask reports whether a task of a service runs, or is meant to. One that has finished would run again after scaling.
func hasTask(s *store.Snapshot, service *api.Service) bool {
	return slices.ContainsFunc(slices.Collect(s.TasksByService(service.GetId())), func(t *api.Task) bool {
		return t.GetDesiredState() <= api.TaskState_RUNNING && !model.Terminal(t.GetStatus().GetState())
	})
}
