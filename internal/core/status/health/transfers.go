package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// transferProblems reports the data that a drain cannot move.
func transferProblems(e *evaluation) []*skepv1.Problem {
	var blocked Groups
	records := make([]*api.Service, len(e.services))
	for i, v := range e.services {
		records[i] = v.record
	}
	for _, d := range transfers.DrainsOf(e.State, slices.Values(records)) {
		if why := d.Failure(); why != "" {
			home := d.Record.GetCurrent()
			text := "node " + home.GetHostname() + " " + orch.WhyLeave(e.State.Node(home.GetNodeId())) + ", but " + why
			blocked.Add(text, d.Record.GetService(), timeOf(d.Last.GetEndedAt()))
		}
	}
	return blocked.Problems(Type{problemcode.VolumeMoveBlocked, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
	})
}

// transferNotes describes the moves and restores of a service's volumes.
func transferNotes(s *store.Snapshot, service string) []string {
	var notes []string
	leaving := map[string]bool{}
	for _, d := range transfers.Drains(s) {
		if slot := volumes.SlotName(d.Record); strings.EqualFold(d.Record.GetService(), service) {
			leaving[slot] = true
			home := d.Record.GetCurrent()
			notes = append(notes, slot+" is to leave node "+home.GetHostname()+", which "+orch.WhyLeave(s.Node(home.GetNodeId()))+": "+
				cmp.Or(d.Wait, d.Failure(), "its data is about to move"))
		}
	}
	all := transfers.List(s)
	for _, record := range volumes.List(s, service) {
		switch t, slot := transfers.Last(all, record), volumes.SlotName(record); {
		case t == nil || leaving[slot]:
		case transfers.Retains(s, t):
			next, old := cmp.Or(transfers.Revertible(s, record), t), "the old copy"
			if next.GetId() != t.GetId() {
				old = "the copy that was in use until " + next.GetEndedAt().AsTime().Format(time.RFC3339)
			}
			notes = append(notes, "the "+transfers.Title(t)+" is done; for a day, `skep volume revert "+slot+"` goes back to "+old+
				" on node "+next.GetFrom())
		case t.GetStep() == skepv1.VolumeTransfer_COPYING: // only the controller knows the progress
			notes = append(notes, "the "+transfers.Title(t)+" is under way; `skep volume ls` shows its progress")
		default:
			notes = append(notes, transfers.Title(t)+": "+transfers.State(t))
		}
	}
	notes = slices.Compact(notes) // replicas can share a transfer
	return notes[:min(len(notes), MaxNamed)]
}
