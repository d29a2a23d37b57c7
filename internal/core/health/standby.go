package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/standby"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/transfers"
	"github.com/skep-dev/skep/internal/core/volumes"
)

// standbyProblems reports the standby copies that would not serve as their labels promise.
func standbyProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, g := range standby.Groups(e.State) {
		if code, text := e.standbyFault(g); text != "" {
			service := g.Slot().GetService()
			list = append(list, &skepv1.Problem{
				Code: code, Severity: Soon, Kind: OfServices, Names: []string{service}, Text: text, Command: "skep explain " + service,
			})
		}
	}
	return list
}

// standbyFault returns the problem of a group with its code, or "".
func (e *evaluation) standbyFault(g standby.Group) (code, text string) {
	if g.Current == nil || !g.SourceReady(e.State) { // the wait for that node is reported, with the failover
		return "", ""
	}
	name, newest := volumes.SlotName(g.Slot()), g.Newest
	if !transfers.SourceUsable(e.State.Whole(), g.Failover) {
		if advice, _ := failoverAdvice(e.State, g.Slot()); advice != "" {
			return "standby-available", fmt.Sprintf("node %s no longer has the data of %s. If you cannot put it back, %s",
				g.Failover.GetFrom(), name, advice)
		}
	}
	why := cmp.Or(g.Failure(e.State), "a round is still running. If the volumes are too large or busy for the interval, raise "+
		volumespec.StandbyIntervalLabel+", or "+volumespec.ReplicationAdvice)
	switch isStale := e.lasted(g.Refreshed(), g.StaleAfter()); {
	case newest == nil && (isStale || g.Current.GetError() != "" && e.lasted(g.Refreshed(), Grace)):
		return "standby-missing", fmt.Sprintf("%s has no standby copy: %s", name, why)
	case isStale:
		return "standby-stale", fmt.Sprintf("the standby copy of %s on node %s has not been updated since %s: %s",
			name, newest.GetNode(), g.Refreshed().Format(time.RFC3339), why)
	case g.Current.GetImageError() != "":
		return "standby-image", fmt.Sprintf("%s may not start after a failover, because an image is missing on %s",
			name, g.Current.GetImageError())
	default:
		return "", ""
	}
}

// failoverAdvice offers the standby copy of a slot whose data is unreachable, and returns the time of that copy. It is ""
// if there is none, and otherwise begins with a verb.
func failoverAdvice(s *store.Snapshot, slot volumes.Slot) (string, time.Time) {
	if len(transfers.Standbys(s.Whole())) == 0 || transfers.Active(s, slot) != nil {
		return "", time.Time{}
	}
	t, err := transfers.NewFailover(s, slot)
	if err != nil {
		return "", time.Time{}
	}
	at, command := t.GetStandby().GetTime().AsTime(), transfers.FailoverCommand(s, t)
	switch to := s.Node(t.GetToNodeId()); {
	case isDown(to):
		command = "bring node " + t.GetTo() + " back and " + command
	case to.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE:
		command = "let node " + t.GetTo() + " run tasks again and " + command
	}
	age := ""
	if from := s.Node(t.GetFromNodeId()); isDown(from) && !timeOf(from.GetMeta().GetUpdatedAt()).Before(at) {
		age = fmt.Sprintf(", at most %s before the outage", timeOf(from.GetMeta().GetUpdatedAt()).Sub(at).Truncate(time.Second)+time.Second)
	}
	return fmt.Sprintf("%s. That uses the standby copy on node %s from %s%s, without the later writes to volume %s",
		command, t.GetTo(), at.Format(time.RFC3339), age, volumes.Names(transfers.Record(s, slot).GetCurrent())), at
}

// standbyNotes describes the standby copies of a service's volumes.
func standbyNotes(s *store.Snapshot, service *api.Service) (notes []string) {
	isOwn := func(slot *skepv1.Slot) bool { return strings.EqualFold(slot.GetService(), model.NameOf(service)) }
	for _, g := range standby.Groups(s) {
		if !slices.ContainsFunc(g.Failover.GetSlots(), isOwn) {
			continue
		}
		note := volumes.SlotName(g.Slot()) + " has no standby copy yet"
		if b := g.Newest; b != nil {
			note = fmt.Sprintf("%s has a standby copy on node %s from %s; that round paused its writers for %d ms, and sent %s",
				volumes.SlotName(g.Slot()), b.GetNode(), b.GetSeal().GetTime().AsTime().Format(time.RFC3339), b.GetPausedMillis(),
				units.HumanSizeWithPrecision(float64(b.GetCopiedBytes()), 3))
		}
		if why := g.Failure(s); why != "" {
			note += "; the last round failed: " + why
		}
		notes = append(notes, note)
	}
	return notes[:min(len(notes), MaxNamed)]
}
