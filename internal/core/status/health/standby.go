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
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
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
	if newest != nil && missesData(e.State, transfers.Record(e.State, g.Slot())) { // so is the loss of the data
		return "", ""
	}
	why := cmp.Or(g.Failure(e.State), "a round is still running. If the volumes are too large or busy for the interval, raise "+
		volumespec.StandbyIntervalLabel+", or "+volumespec.ReplicationAdvice)
	switch isStale := e.lasted(g.Refreshed(), g.StaleAfter()); {
	case newest == nil && (isStale || g.Current.GetError() != "" && e.lasted(g.Refreshed(), Grace)):
		return problemcode.StandbyMissing, fmt.Sprintf("%s has no standby copy: %s", name, why)
	case isStale:
		return problemcode.StandbyStale, fmt.Sprintf("the standby copy of %s on node %s has not been updated since %s: %s",
			name, newest.GetNode(), g.Refreshed().Format(time.RFC3339), why)
	case g.Current.GetImageError() != "":
		return problemcode.StandbyImage, fmt.Sprintf("%s may not start after a failover, because an image is missing on %s",
			name, g.Current.GetImageError())
	default:
		return "", ""
	}
}

// standbyManagerNotes names the services whose data is on the only manager. A failover needs a manager, so their
// standbys are of no use when that node is lost.
func standbyManagerNotes(e *evaluation) []*skepv1.Problem {
	if len(e.Voters) != 1 || e.State.Scoped() { // only an admin can add managers
		return nil
	}
	manager := e.State.Node(e.Voters[0].GetNodeId())
	var services []string
	for _, g := range standby.Groups(e.State) {
		if g.Newest != nil && g.Failover.GetFromNodeId() == manager.GetId() {
			services = append(services, g.Slot().GetService())
		}
	}
	services = slices.Compact(services)
	if len(services) == 0 {
		return nil
	}
	return []*skepv1.Problem{{
		Code: problemcode.StandbyOneManager, Kind: OfServices, Names: services, Command: "skep nodes",
		Text: fmt.Sprintf("%s cannot fail over to a standby copy if node %s is lost, because that is the only manager: run three managers",
			listed("service", services), model.NodeName(manager)),
	}}
}

// keptStandbyNotes names the standbys that are kept as the last copies of data which no replica uses any more.
func keptStandbyNotes(e *evaluation) []*skepv1.Problem {
	return e.advised(keptStandbys(e.State, "")...)
}

// keptStandbys describes those of the service with a name, or all for "".
func keptStandbys(s *store.Snapshot, service string) (list []dataProblem) {
	for _, b := range standby.Kept(s) {
		if service != "" && !strings.EqualFold(b.GetSlot().GetService(), service) {
			continue
		}
		size := "that node has not reported its size yet"
		if b.KeptBytes != nil {
			size = "it takes " + units.HumanSizeWithPrecision(float64(b.GetKeptBytes()), 3)
		}
		text := fmt.Sprintf("node %s keeps a standby from %s as the last reachable copy of the earlier data of volume %s; %s",
			b.GetNode(), b.GetSeal().GetTime().AsTime().Format(time.RFC3339), strings.Join(standby.KeptInScope(s, b), ", "), size)
		p := aboutData(problemcode.StandbyKept, b.GetSlot().GetService(), text, func(a remedy.Advisor) []*skepv1.Remedy {
			return []*skepv1.Remedy{a.Recover(b), a.RemoveStandby(b)}
		})
		p.Severity, p.Command, list = 0, "skep volume ls", append(list, p)
	}
	return list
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
			if n := b.GetCheckedFiles(); n > 0 {
				note += fmt.Sprintf("; checking %d files took most of the pause", n)
			}
		}
		if why := g.Failure(s); why != "" {
			note += "; the last round failed: " + why
		}
		notes = append(notes, note)
	}
	return notes[:min(len(notes), MaxNamed)]
}
