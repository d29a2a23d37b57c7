package remedy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file words the steps. A step without a command is a precondition.

type (
	step  = skepv1.RemedyStep
	steps = []*skepv1.RemedyStep
)

// worded sets the command and the text of a step from its other fields, and returns it.
func worded(st *step) *step {
	st.Text = precondition(st)
	if st.GetText() != "" {
		return st
	}
	st.Command = command(st)
	if st.GetNodeIsOff() {
		st.Command += " --node-is-off"
	}
	if st.GetIgnoreStandby() {
		st.Command += " --ignore-standby"
	}
	st.Text = "run `" + st.GetCommand() + "`"
	return st
}

func precondition(st *step) string {
	node, service := st.GetNode(), st.GetSlot().GetService()
	switch st.GetAction() {
	case skepv1.RemedyStep_START_NODE:
		return "bring node " + node + " back, with `skep up` if it was stopped"
	case skepv1.RemedyStep_REJOIN_NODE:
		return "let the host of node " + node + " join again"
	case skepv1.RemedyStep_POWER_OFF_NODE:
		return "make sure that node " + node + " is powered off"
	case skepv1.RemedyStep_REATTACH_DISK:
		return "put the volume's disk or directory back on node " + node
	case skepv1.RemedyStep_ALLOW_NODE:
		if node == "" {
			return "change the constraints or reservations of " + service + " so that another node can run it"
		}
		return "change the constraints or reservations of " + service + " so that node " + node + " can run it"
	case skepv1.RemedyStep_REQUIRE_NODE:
		return "give " + service + " the constraint `node.hostname==" + node + "`"
	case skepv1.RemedyStep_COPY_VOLUMES:
		return "copy the volumes of " + service + " to node " + node
	case skepv1.RemedyStep_MOUNT_VOLUME:
		return "deploy " + service + " with volume " + st.GetVolume() + " again"
	case skepv1.RemedyStep_LABEL_VOLUME:
		return "give volume " + st.GetVolume() + " the label " + volumespec.CopiesLabel + "=" + st.GetLabel()
	default:
		return ""
	}
}

func command(st *step) string {
	node, service, slot := st.GetNode(), st.GetSlot().GetService(), volumes.SlotName(st.GetSlot())
	if st.GetAllSlots() {
		slot = service
	}
	switch action := st.GetAction(); action {
	case skepv1.RemedyStep_ASSIGN:
		return "skep volume assign " + slot + " " + node
	case skepv1.RemedyStep_MOVE:
		if node == "" {
			return "skep volume move " + slot
		}
		return "skep volume move " + slot + " --to " + node
	case skepv1.RemedyStep_DUMP:
		return "skep volume dump " + slot + " -o FILE"
	case skepv1.RemedyStep_RECOVER:
		return "skep volume recover " + st.GetVolume()
	case skepv1.RemedyStep_REMOVE_VOLUME:
		return "skep volume rm " + st.GetVolume()
	case skepv1.RemedyStep_REMOVE_STANDBY:
		return "skep volume rm --standby " + st.GetVolume()
	case skepv1.RemedyStep_ACTIVATE_NODE:
		return "skep drain " + node + " --undo"
	case skepv1.RemedyStep_REMOVE_NODE:
		return "skep nodes rm " + node
	case skepv1.RemedyStep_SCALE:
		return fmt.Sprintf("skep scale %s=%d", service, st.GetReplicas())
	case skepv1.RemedyStep_ROLLBACK:
		return "skep rollback " + service + " --accept" // it is advised to return the mounts
	case skepv1.RemedyStep_REMOVE_SERVICE:
		return "skep rm --service " + service
	default: // the other subcommands have the name of their action, and take only the replica
		return "skep volume " + strings.ToLower(action.String()) + " " + slot
	}
}

// onSlot returns a step about a slot.
func onSlot(action skepv1.RemedyStep_Action, slot volumes.Slot) *step {
	return &step{Action: action, Slot: volumes.SlotOf(slot)}
}

// onNode returns a step about a node of the swarm, and about a slot unless that is nil.
func (a Advisor) onNode(action skepv1.RemedyStep_Action, slot volumes.Slot, nodeID string) *step {
	st := &step{Action: action, NodeId: nodeID, Node: model.NodeName(a.s.Node(nodeID))}
	if slot != nil {
		st.Slot = volumes.SlotOf(slot)
	}
	if named, _ := volumes.NodeNamed(a.s, st.GetNode()); named.GetId() != nodeID { // several nodes have its host name
		st.Node = nodeID
	}
	return st
}

// Selector returns the selector with which a step of `skep volume` calls the API.
func Selector(st *skepv1.RemedyStep) *skepv1.SlotSelector {
	selector := &skepv1.SlotSelector{Service: st.GetSlot().GetService(), IgnoreStandby: st.GetIgnoreStandby()}
	if !st.GetAllSlots() {
		selector.Slot = new(st.GetSlot().GetSlot())
	}
	return selector
}

// sentence returns the text of a remedy. effects are further sentences, or "".
func sentence(r *skepv1.Remedy, effects ...string) string {
	var todo, abandoned []string
	for _, st := range r.GetSteps() {
		todo = append(todo, st.GetText())
	}
	for _, c := range r.GetAbandoned() {
		abandoned = append(abandoned, "volume "+c.GetVolume()+" on node "+c.GetNode())
	}
	sentences := []string{"To " + r.GetGoal() + ", " + strings.Join(todo, ", then ")}
	if len(abandoned) > 0 {
		sentences = append(sentences, "That leaves "+strings.Join(abandoned, " and ")+" unused")
	}
	sentences = append(sentences, effects...)
	return strings.Join(slices.DeleteFunc(sentences, func(text string) bool { return text == "" }), ". ")
}
