package takeover

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file makes sure that a service starts on the data that it had when it stopped, although other runs of the command
// copy the volumes of other hosts.

// stopped returns when a service of the source was or is being stopped, and on which hosts it has volumes.
func (m *Move) stopped(s *swarm.Service) stamp {
	if !resting(&s.Spec) {
		if len(localVolumes(s)) == 0 {
			return stamp{at: m.from.now()}
		}
		return stamp{at: m.from.now(), hosts: m.taskHosts(s)}
	}
	stop := parseStamp(s.Spec.Labels[labels.ImportStopped])
	// The label stays if a user scales the service up and down. Docker itself updates a global service after the stop.
	if s.Spec.Mode.Replicated != nil && s.UpdatedAt.After(stop.at) {
		stop.at = s.UpdatedAt
	}
	return stop
}

// stoppedNow is stopped for a service that stops now. Its tasks may have moved while the bulk of the volumes was
// copied.
func (m *Move) stoppedNow(ctx context.Context, s *swarm.Service) (stop stamp, err error) {
	tasks, err := m.from.API.TaskList(ctx, client.TaskListOptions{Filters: client.Filters{}.Add("service", s.ID)})
	if err != nil {
		return stop, fmt.Errorf("list tasks: %w", err)
	}
	planned := m.farHosts(m.stopped(s).hosts)
	m.from.tasks = append(slices.DeleteFunc(m.from.tasks, func(t swarm.Task) bool { return t.ServiceID == s.ID }), tasks.Items...)
	stop = m.stopped(s)
	if far := m.farHosts(stop.hosts); m.o.Start && !slices.Equal(far, planned) {
		return stop, fmt.Errorf("its tasks have moved to %s since the plan was made", strings.Join(far, ", "))
	}
	stop.at, err = m.from.readClock(ctx)
	return stop, err
}

// taskHosts returns the host of each task of a service that has not ended. Without any, it returns the host of the last
// one that had a container.
func (m *Move) taskHosts(s *swarm.Service) (hosts []string) {
	var last swarm.Task
	for _, t := range m.from.tasks {
		switch {
		case t.ServiceID != s.ID || t.NodeID == "":
		case !ended(t.Status.State):
			hosts = append(hosts, m.from.hostname(t.NodeID))
		case containerOf(t) != "" && !t.CreatedAt.Before(last.CreatedAt):
			last = t
		}
	}
	if len(hosts) == 0 && last.NodeID != "" {
		return []string{m.from.hostname(last.NodeID)}
	}
	slices.Sort(hosts)
	return hosts
}

func containerOf(t swarm.Task) string {
	if t.Status.ContainerStatus == nil {
		return ""
	}
	return t.Status.ContainerStatus.ContainerID
}

// farHosts returns some sorted hosts without the source's own, each once.
func (m *Move) farHosts(hosts []string) []string {
	own := m.from.hostname(m.from.Info.Swarm.NodeID)
	return slices.Compact(slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return host == own }))
}

// stillRuns reports whether a service of the source has a task that may be writing.
func (m *Move) stillRuns(s *swarm.Service) bool {
	return slices.ContainsFunc(m.from.tasks, func(t swarm.Task) bool {
		down := slices.ContainsFunc(m.from.nodes, func(n swarm.Node) bool { return n.ID == t.NodeID && n.Status.State == swarm.NodeStateDown })
		return t.ServiceID == s.ID && t.NodeID != "" && !ended(t.Status.State) && !down
	})
}

// readCopies lists the volumes on all nodes of the target.
func (s *Side) readCopies(ctx context.Context) ([]*skepv1.NodeVolume, error) {
	list, err := skepclient.New(s.API).ListNodeVolumes(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the volumes of the nodes: %w", err)
	}
	return list.GetVolumes(), nil
}

// copiedSince returns the copies of a volume that were made after a stop. Those from the hosts on which the service ran
// take precedence, because other hosts may have old volumes of the same name.
func copiedSince(list []*skepv1.NodeVolume, name string, stop stamp) []*skepv1.NodeVolume {
	recent := slices.DeleteFunc(slices.Clone(list), func(v *skepv1.NodeVolume) bool {
		at := parseStamp(v.GetLabels()[labels.Import]).at
		return at.IsZero() || at.Before(stop.at) || v.GetName() != name
	})
	fromItsHosts := slices.DeleteFunc(slices.Clone(recent), func(v *skepv1.NodeVolume) bool {
		made := parseStamp(v.GetLabels()[labels.Import])
		return !slices.ContainsFunc(stop.hosts, func(host string) bool { return made.completeSince(host, stop.at) })
	})
	if len(fromItsHosts) > 0 {
		return fromItsHosts
	}
	return recent
}

// uncopied says which volume of a stopped service has no complete copy from another host since, or returns "".
func (m *Move) uncopied(s *swarm.Service) string {
	if c := s.Spec.TaskTemplate.ContainerSpec; c != nil && len(c.Mounts) > 0 && m.stillRuns(s) {
		return "it still has tasks on Docker: wait until they have stopped, or scale it to 0 there"
	}
	stop := m.stopped(s)
	for _, host := range m.farHosts(stop.hosts) {
		for _, source := range localVolumes(s) {
			copied, want := map[string]bool{}, 1
			for _, v := range m.copies {
				ofPlugin := v.GetDriver() != "" && v.GetDriver() != localDriver // it needs no copy
				if namesVolume(s, source, v.GetName()) && (ofPlugin || parseStamp(v.GetLabels()[labels.Import]).completeSince(host, stop.at)) {
					copied[v.GetName()] = true
				}
			}
			if strings.Contains(source, ".Task.Slot") {
				want = len(slices.DeleteFunc(slices.Clone(stop.hosts), func(other string) bool { return other != host }))
			}
			if len(copied) < want {
				return fmt.Sprintf("volume %s has not been copied from %s since the service stopped: run `skep import` there, "+
					"without --live, and with --replace-volumes if Skep has an earlier copy", source, host)
			}
		}
	}
	return ""
}

// acceptCopies makes a service that has run on the target before use the volumes that were copied again. The swarm would
// otherwise protect it from volumes that were replaced.
func (m *Move) acceptCopies(ctx context.Context, s *swarm.Service) error {
	skep := skepclient.New(m.to.API)
	records, err := skep.ListVolumes(ctx, "")
	if err != nil {
		return fmt.Errorf("list the volumes of the services: %w", err)
	}
	slots := slices.DeleteFunc(records.GetSlots(), func(r *skepv1.SlotVolumes) bool { return r.GetService() != s.Spec.Name })
	if len(slots) == 0 {
		return nil
	}
	copies, err := m.to.readCopies(ctx)
	if err != nil {
		return err
	}
	for _, slot := range slots {
		var nodes []string
		for _, v := range slot.GetCurrent().GetVolumes() {
			for _, c := range copiedSince(copies, v.GetName(), m.stopped(s)) {
				nodes = append(nodes, c.GetNodeId())
			}
		}
		if len(nodes) == 0 {
			continue
		}
		node := nodes[max(0, slices.Index(nodes, slot.GetCurrent().GetNodeId()))]
		if _, err := skep.AssignVolumes(ctx, &skepv1.AssignVolumesRequest{
			Selector: &skepv1.SlotSelector{Service: slot.GetService(), Slot: new(slot.GetSlot())}, Node: node,
		}); err != nil {
			return fmt.Errorf("assign the copied volumes to %s: %w", volumes.SlotName(slot), err)
		}
	}
	return nil
}
