package takeover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file makes sure that a service starts on the data that it had when it stopped, although other runs of the command
// copy the volumes of other hosts.

// A stamp is the value of a label: a time by the source's clock, and host names. On a service, it says when that was
// stopped and which other hosts have its volumes. On a volume, it says when and from where that was copied.
type stamp struct {
	at    time.Time
	hosts []string
}

func (s stamp) String() string {
	return strings.Join(append([]string{s.at.UTC().Format(time.RFC3339Nano)}, s.hosts...), " ")
}

// parseStamp returns the zero stamp for any other text.
func parseStamp(text string) stamp {
	first, rest, _ := strings.Cut(text, " ")
	at, err := time.Parse(time.RFC3339Nano, first)
	if err != nil {
		return stamp{}
	}
	return stamp{at, strings.Fields(rest)}
}

// now returns the time at which the engine was read.
func (s *Side) now() time.Time { return parseStamp(s.Info.SystemTime).at }

// stopped returns when a service of the source was or is being stopped, and on which other hosts it has volumes.
func (m *Move) stopped(s *swarm.Service) stamp {
	if resting(&s.Spec) {
		return parseStamp(s.Spec.Labels[labels.ImportStopped])
	}
	result := stamp{at: m.from.now()}
	for _, t := range m.from.tasks {
		if len(localVolumes(s)) > 0 && t.ServiceID == s.ID && t.NodeID != "" && t.NodeID != m.from.Info.Swarm.NodeID && !ended(t.Status.State) {
			result.hosts = append(result.hosts, m.from.hostname(t.NodeID))
		}
	}
	slices.Sort(result.hosts)
	result.hosts = slices.Compact(result.hosts)
	return result
}

// readCopies lists the volumes on all nodes of the target.
func (s *Side) readCopies(ctx context.Context) ([]*skepv1.NodeVolume, error) {
	list, err := skepclient.New(s.API).ListNodeVolumes(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the volumes of the nodes: %w", err)
	}
	return list.GetVolumes(), nil
}

// copiedSince returns the copies of a volume that were made after a time.
func copiedSince(list []*skepv1.NodeVolume, name string, since time.Time) []*skepv1.NodeVolume {
	prefix, _, templated := strings.Cut(name, "{{")
	return slices.DeleteFunc(slices.Clone(list), func(v *skepv1.NodeVolume) bool {
		at := parseStamp(v.GetLabels()[labels.Import]).at
		return at.IsZero() || at.Before(since) || v.GetName() != name && (!templated || !strings.HasPrefix(v.GetName(), prefix))
	})
}

// uncopied says which volume of a stopped service has not been copied from another host since, or returns "".
func (m *Move) uncopied(s *swarm.Service) string {
	stop := m.stopped(s)
	for _, host := range stop.hosts {
		for _, name := range localVolumes(s) {
			if !slices.ContainsFunc(copiedSince(m.copies, name, stop.at), func(v *skepv1.NodeVolume) bool {
				return slices.Contains(parseStamp(v.GetLabels()[labels.Import]).hosts, host)
			}) {
				return fmt.Sprintf("volume %s has not been copied from %s since the service stopped: run `skep import` there, "+
					"with --replace-volumes if Skep has an earlier copy", name, host)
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
			for _, c := range copiedSince(copies, v.GetName(), m.stopped(s).at) {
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
