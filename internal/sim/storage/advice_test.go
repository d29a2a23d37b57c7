package storage

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// This file follows the next steps that status gives for volumes.

var (
	// advisedStep matches a command or a label, with the words that make it depend on another step.
	advisedStep = regexp.MustCompile("( and run )?`skep (volume (?:assign|dismiss|release|move|failover|rm) [^`]+|drain [^`]+)`|" +
		`label skep\.copies=(\w+)`)
	namedNode    = regexp.MustCompile(`node (n\d)\b(, which no longer has it| \(deleted or replaced| \(no longer in the swarm)?`)
	replacesCopy = regexp.MustCompile(`^volume (move|failover|rm)`)
	namedVolume  = regexp.MustCompile(`volume (data|logs|own-)`)
	// advisedRollback matches a message whose steps must follow the rollback of a service.
	advisedRollback = regexp.MustCompile("^(.*)\\. Before you choose, run `skep rollback (\\w+)`")
)

// volumeMessages returns the problems and notes of status about volumes.
func (u *user) volumeMessages() (texts []string) {
	overview := health.Evaluate(health.Input{State: u.state.View()}, time.Now())
	for _, p := range slices.Concat(overview.GetDetails(), overview.GetNotes()) {
		if strings.HasPrefix(p.GetCode(), "volume-") {
			texts = append(texts, p.GetText())
		}
	}
	return texts
}

// followAdvice takes one step of one message literally. It must succeed and end the message, and no task may lose access to
// data that the message has not named.
func (u *user) followAdvice() error {
	if len(u.volumeMessages()) == 0 {
		return errSkipped
	}
	u.settle()
	messages := u.volumeMessages()
	if len(messages) == 0 || slices.ContainsFunc(transfers.List(u.state.View()), func(t *skepv1.VolumeTransfer) bool { return !transfers.Ended(t) }) {
		return errSkipped
	}
	text := pick(u, messages...)
	if match := advisedRollback.FindStringSubmatch(text); match != nil {
		u.rollBackAsAdvised(text, u.service(match[2]))
		if text = match[1]; !slices.Contains(u.volumeMessages(), text) {
			return nil
		}
	}
	steps := slices.DeleteFunc(advisedStep.FindAllStringSubmatch(text, -1), func(step []string) bool { return step[1] != "" })
	if len(steps) == 0 {
		return errSkipped
	}
	step, written := pick(u, steps...), u.writtenCopies()
	u.oracle.note("status says: %s", text)
	switch err := u.takeStep(text, step); {
	case err == errSkipped: //nolint:errorlint // refusals have the same code
		return errSkipped
	case err != nil:
		u.oracle.fail("the advice %s fails: %v", step[0], err)
	}
	if !replacesCopy.MatchString(step[2]) {
		u.checkHidden(text, written)
	}
	if u.settle(); slices.Contains(u.volumeMessages(), text) {
		u.oracle.fail("the advice %s has not ended the message", step[0])
	}
	u.pass(0)
	return nil
}

// rollBackAsAdvised returns a service to its previous revision, which must end the message.
func (u *user) rollBackAsAdvised(text string, service *api.Service) {
	u.oracle.note("status says: %s", text)
	err := u.update("roll back", service, func(s *api.ServiceSpec) {
		proto.Reset(s)
		proto.Merge(s, service.GetPreviousSpec())
	})
	if u.settle(); err != nil || slices.Contains(u.volumeMessages(), text) {
		u.oracle.fail("the rollback has not ended the message: %v", err)
	}
}

// takeStep runs a match of advisedStep in a message.
func (u *user) takeStep(text string, step []string) error {
	if label := step[3]; label != "" {
		err := u.labelVolume(strings.Replace(namedVolume.FindStringSubmatch(text)[1], "own-", "own-{{.Task.Slot}}", 1), label)
		if err != nil && label == volumespec.CopiesShared && strings.Contains(err.Error(), volumes.SharedLabel) {
			return errSkipped // the refusal names what else to change
		}
		return err
	}
	words := strings.Fields(step[2])
	if words[0] == "drain" {
		u.setNode(u.host(words[1]), func(n *api.Node) { n.Spec.Availability = api.NodeSpec_ACTIVE })
		return nil
	}
	switch words[1] {
	case "rm":
		return u.removeVolume(words[2])
	case "failover":
		return u.failOverAsAdvised(words[2], len(words) > 3)
	case "move":
		return u.moveAsAdvised(words[2:])
	}
	service, number, hasSlot := strings.Cut(words[2], ".")
	slots := volumes.List(u.state.View(), service)
	if hasSlot {
		n, _ := strconv.ParseUint(number, 10, 32)
		slots = slices.DeleteFunc(append(slots, volumes.Waiting(u.state.View(), service)...), func(r *skepv1.SlotVolumes) bool { return r.GetSlot() != n })
	}
	for _, slot := range slots {
		var err error
		switch words[1] {
		case "assign":
			node := words[3]
			if node == "NODE" {
				node = u.chooseNode(text)
			}
			if node == "" {
				return errSkipped
			}
			err = u.assignOn(slot, u.host(node))
		case "release":
			err = u.release(slot)
		default:
			err = u.dismiss(slot)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// chooseNode returns a node of the swarm that a message names as having data, or "".
func (u *user) chooseNode(text string) string {
	var names []string
	for _, match := range namedNode.FindAllStringSubmatch(text, -1) {
		isAmbiguous := len(slices.Collect(u.state.View().NodesByHostname(match[1]))) > 1
		if match[2] == "" && !isAmbiguous && u.state.View().Node(u.host(match[1]).id) != nil {
			names = append(names, match[1])
		}
	}
	if len(names) == 0 {
		return ""
	}
	return pick(u, names...)
}

// moveAsAdvised begins a move. Whether a node can take the volumes is not for status to know.
func (u *user) moveAsAdvised(args []string) error {
	slot, err := volumes.Resolve(u.state.View(), args[0])
	if err != nil {
		return err
	}
	t, err := transfers.New(u.state.View(), skepv1.VolumeTransfer_MOVE, slot)
	if len(args) == 3 {
		t.ToNodeId, t.To = u.host(args[2]).id, args[2]
	}
	if err != nil || u.transfer(t) != nil {
		return errSkipped
	}
	u.settle()
	if transfers.Record(u.state.View(), slot).GetCurrent().GetNodeId() != t.GetToNodeId() { // another volume was in the way
		return errSkipped
	}
	return nil
}

// failOverAsAdvised fails over. As with a move, whether the node still takes the tasks is not for status to know.
func (u *user) failOverAsAdvised(name string, nodeIsOff bool) error {
	slot, err := volumes.Resolve(u.state.View(), name)
	if err != nil {
		return err
	}
	t, err := transfers.NewFailover(u.state.View(), slot)
	if err != nil {
		return err
	}
	if transfers.NeedsConfirmation(u.state.View(), t) != nodeIsOff {
		u.oracle.fail("the advice is wrong about the confirmation")
	}
	if u.failOver(slot, nodeIsOff) != nil {
		return errSkipped
	}
	if u.settle(); transfers.Record(u.state.View(), slot).GetCurrent().GetNodeId() != t.GetToNodeId() {
		return errSkipped
	}
	return nil
}

// writtenCopies returns the copies that have the data of a writer that is still needed.
func (u *user) writtenCopies() []*skepv1.ListedCopy {
	return slices.DeleteFunc(volumes.Copies(u.state.View(), ""), func(c *skepv1.ListedCopy) bool {
		h := u.host(c.GetNodeId())
		hasWrites := h != nil && h.disks[c.GetVolume()] != nil && len(h.disks[c.GetVolume()].writes) > 0
		return !hasWrites || c.GetLost() || !slices.ContainsFunc(c.GetConsumers(), func(o *skepv1.CopyConsumer) bool { return !o.GetReadOnly() && !o.GetFormer() })
	})
}

// checkHidden checks that a message names each copy that has lost its last writer since.
func (u *user) checkHidden(text string, before []*skepv1.ListedCopy) {
	after := u.writtenCopies()
	for _, c := range before {
		if slices.ContainsFunc(after, func(o *skepv1.ListedCopy) bool {
			return o.GetVolume() == c.GetVolume() && o.GetNodeId() == c.GetNodeId()
		}) {
			continue
		}
		namesVolume := regexp.MustCompile(`volume (\S+, )*` + c.GetVolume() + `\b`).MatchString(text)
		givesUp := strings.Contains(text, "without the data")
		if !givesUp && (!namesVolume || !regexp.MustCompile("node (named )?"+c.GetHostname()).MatchString(text)) {
			u.oracle.fail("the advice has hidden volume %s on node %s", c.GetVolume(), c.GetHostname())
		}
	}
}
