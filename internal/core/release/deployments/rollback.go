package deployments

import (
	"cmp"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// Rollback describes a user's rollback, for its records.
type Rollback struct {
	// Run has the stack, the user, the timeout, the messages and the services to wait for.
	Run    *skepv1.Deployment
	Target *skepv1.RollbackTarget
	// Message is that of the target.
	Message string
	Kept    []*skepv1.KeptService
	// Undone are the revisions of the stack that it undoes, and Restored is the one that returns.
	Undone   []uint64
	Restored uint64
}

// RecordRollback stores a rollback, whose services the transaction has written, as a deployment that waits for its
// rollouts. It returns the ID of the summary, or "" if the swarm cannot keep it.
func RecordRollback(tx *store.Tx, random io.Reader, r Rollback) (string, error) {
	run, stack := r.Run, r.Run.GetStack()
	revision := history.RevisionOfRollback(tx, stack)
	if revision == 0 || run.GetPerson() == nil {
		return "", nil
	}
	id, err := model.NewID(random)
	if err != nil {
		return "", err
	}
	for _, d := range Summaries(tx.Snapshot(), stack) {
		r.mark(tx.Snapshot(), d, id)
		if err := PutSummary(tx, random, d); err != nil {
			return "", err
		}
	}
	if err := r.noteUndone(tx, random); err != nil {
		return "", err
	}
	run.Id, run.Started = id, timestamppb.New(tx.Now())
	Fail(tx, run) // which only ends it
	if err := keepResult(tx, random, run); err != nil {
		return "", err
	}
	d, err := newSummary(tx, random, stack, id, run.GetPerson().GetWho())
	if err != nil {
		return "", err
	}
	d.State, d.DeploymentId, d.Revision, d.Rollback, d.Kept, d.Message = Deploying, id, revision, r.Target, r.Kept, r.title()
	return id, PutSummary(tx, random, d)
}

// mark notes in the summary of an earlier deployment that the rollback with an ID has undone it, or has restored it.
func (r Rollback) mark(s *store.Snapshot, d *skepv1.DeploymentSummary, id string) {
	service := r.Target.GetService()
	isUndone := slices.ContainsFunc(Revisions(d), func(n uint64) bool { return slices.Contains(r.Undone, n) })
	switch {
	case slices.Contains(Revisions(d), r.Restored):
		undone := cmp.Or(d.GetUndoneService(), SummaryOf(s, d.GetStack(), d.GetUndoneBy()).GetRollback().GetService())
		if service == "" || service == undone {
			d.UndoneBy, d.UndoneService = "", ""
		}
	case isUndone && (d.GetUndoneBy() == "" || d.GetUndoneService() != ""):
		d.UndoneBy, d.UndoneService = id, service
		if len(Suspects(s, d)) == 0 { // no other service has its version
			d.UndoneService = ""
		}
	}
}

func (r Rollback) title() string {
	title := "rollback"
	if service := r.Target.GetService(); service != "" {
		title += " of " + service
	}
	title += fmt.Sprintf(" to revision %d", r.Target.GetRevision())
	if r.Message != "" {
		title += " (" + r.Message + ")"
	}
	return title
}

// MarkRepaired notes in the summaries before one that has succeeded that their services are no longer broken. The rollback
// of one service says nothing about the others.
func MarkRepaired(tx *store.Tx, random io.Reader, d *skepv1.DeploymentSummary) error {
	if d.GetState() != Deployed {
		return nil
	}
	isEarlier, only := false, d.GetRollback().GetService()
	for _, other := range Summaries(tx.Snapshot(), d.GetStack()) {
		isCovered := only == "" || slices.Contains(other.GetBroken(), only)
		if isEarlier && isCovered && len(other.GetBroken()) > 0 && !other.GetRepaired() {
			other.Repaired = only == "" || len(other.GetBroken()) == 1
			if !other.GetRepaired() {
				other.Broken = slices.DeleteFunc(other.GetBroken(), func(name string) bool { return name == only })
			}
			if err := PutSummary(tx, random, other); err != nil {
				return err
			}
		}
		isEarlier = isEarlier || other.GetId() == d.GetId()
	}
	return nil
}
