package health

import (
	"fmt"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// volumeProblems reports the data that needs a user's decision: copies that a slot has left behind, volumes that were
// found deleted, and data on a node that the swarm no longer has.
func volumeProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, record := range volumes.List(e.State, "") {
		list = append(list, slotVolumeProblems(e.State, record)...)
	}
	if more := len(list) - maxGroups; more > 0 {
		list = append(list[:maxGroups], Type{"volume-left-behind", Impaired, OfServices}.Plain(
			fmt.Sprintf("%d more problems with volumes: `skep volume ls` lists them", more))...)
	}
	return list
}

// volumeNotes describes the problems of a service's volumes, and the choices of a slot that waits for its node.
func volumeNotes(s *store.Snapshot, service string) []string {
	var notes []string
	for _, record := range volumes.List(s, service) {
		for _, p := range slotVolumeProblems(s, record) {
			notes = append(notes, p.GetText())
		}
		c := record.GetCurrent()
		node := s.Node(c.GetNodeId())
		var step string
		switch {
		case !record.GetStay() || node == nil:
			continue
		case isDown(node):
			step = "bring the node back"
		case node.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && !transfers.Leaving(s, record):
			step = "run `docker node update --availability active " + c.GetHostname() + "`"
		default:
			continue
		}
		notes = append(notes, fmt.Sprintf("%s waits for node %s, which has its data: %s, %s", volumes.SlotName(record), c.GetHostname(),
			step, otherwise(s, record)))
	}
	return notes[:min(len(notes), MaxNamed)]
}

// otherwise returns advice on the commands that let a slot start without its node.
func otherwise(s *store.Snapshot, record *skepv1.SlotVolumes) string {
	if record.GetGuarded() {
		return fmt.Sprintf("%s, return to the copy before a move with `skep volume revert %s`, "+
			"or start without the data with `skep volume release %[2]s`", backups.RestoreAdvice(s, record), volumes.SlotName(record))
	}
	return fmt.Sprintf("name another node that has the data with `skep volume assign %s NODE`, "+
		"or start without the data with `skep volume release %[1]s`", volumes.SlotName(record))
}

func slotVolumeProblems(s *store.Snapshot, record *skepv1.SlotVolumes) []*skepv1.Problem {
	var list []*skepv1.Problem
	slot, current := volumes.SlotName(record), record.GetCurrent()
	add := func(code string, c *skepv1.VolumeCopy, format string, args ...any) {
		list = append(list, &skepv1.Problem{
			Code: code, Severity: Impaired, Kind: OfServices, Names: []string{record.GetService()}, Since: c.GetLeftAt(),
			Text: fmt.Sprintf(format, args...), Command: "skep volume ls " + record.GetService(),
		})
	}
	if current != nil && record.GetStay() && s.Node(current.GetNodeId()) == nil && volumes.Service(s, record) != nil {
		add("volume-node-missing", current, "the data of %s is on node %s, which is not in the swarm: let that host join again, %s",
			slot, current.GetHostname(), otherwise(s, record))
	}
	for _, c := range volumes.Abandoned(record) {
		switch {
		case current == nil: // released with its node; there is one copy until a task starts
		case c.GetLost():
			add("volume-lost", c, "volume %s of %s was deleted or replaced on node %s, and a task started without the former data: restore it, "+
				"or accept that with `skep volume dismiss %[2]s`",
				volumes.Names(c), slot, c.GetHostname())
		case s.Node(c.GetNodeId()) == nil:
			add("volume-left-behind", c, "%s uses volume %s on node %s, but its former data is on node %s, which is not in the swarm: "+
				"let that host join again and run `skep volume assign %[1]s %[4]s`, or accept the loss with `skep volume dismiss %[1]s`",
				slot, volumes.Names(c), current.GetHostname(), c.GetHostname())
		default:
			add("volume-left-behind", c,
				"%s has two copies of volume %s: it uses the one on node %s, and left its other data on node %s. "+
					"Skep does not copy data between them. "+
					"Go back with `skep volume assign %[1]s %[4]s`, or, if the data in use is right, run `skep volume dismiss %[1]s`",
				slot, volumes.Names(c), current.GetHostname(), c.GetHostname())
		}
	}
	return list
}
