package deployplan

import (
	"errors"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/store"
)

// changes are what Commit stores besides the record.
type changes struct {
	backup     *backupRequest
	dataChange *skepv1.DataChange
	// updated is set if the deployment writes no further service. Its state is Deployed if it has written all.
	updated      *verdict.Verdict
	abandonsJobs bool
	// rollbackRefusal says why the swarm has refused the rollback.
	rollbackRefusal string
	// rolledBack replaces that list in the summaries, and kept adds to theirs.
	rolledBack []string
	kept       []*skepv1.KeptService
	// verdict ends the deployment. down names the services that did not run after its rollbacks.
	verdict *verdict.Verdict
	down    []string
}

type backupRequest struct {
	slot  backups.Slot
	asked *skepv1.BackupStatus
}

// Stores reports whether a plan changes the state, apart from its Writes.
func (p *Plan) Stores() bool {
	changesSummaries := p.verdict != nil || len(p.rolledBack)+len(p.kept) > 0
	rollsBack := p.Rollback != nil || p.rollbackRefusal != ""
	return changesSummaries || rollsBack || p.backup != nil || p.updated != nil || !proto.Equal(p.before, p.run)
}

// Commit stores the changes of a plan. It fails with model.ErrSequence if their basis has changed since the decision.
func (p *Plan) Commit(tx *store.Tx, random io.Reader) error {
	if !proto.Equal(deployments.Find(tx.Snapshot(), p.stack, p.id), p.before) {
		return model.ErrSequence
	}
	for _, step := range []func(*store.Tx, io.Reader) error{p.storeBackups, p.storeRun, p.storeSummaries} {
		if err := step(tx, random); err != nil {
			return err
		}
	}
	return nil
}

func (p *Plan) storeBackups(tx *store.Tx, random io.Reader) error {
	if p.dataChange != nil {
		return deployments.AddDataChange(tx, random, p.run, p.dataChange)
	}
	if p.backup == nil {
		return nil
	}
	isStored := func(status *skepv1.BackupStatus) bool {
		return backups.SeriesOf(status) == backups.SeriesOf(p.backup.asked)
	}
	for _, status := range backups.List(tx.Snapshot()) {
		if isStored(status) && !proto.Equal(status, p.backup.slot.Status) {
			return model.ErrSequence
		}
	}
	return backups.Put(tx, random, p.backup.asked)
}

func (p *Plan) storeRun(tx *store.Tx, random io.Reader) error {
	run := proto.CloneOf(p.run)
	if p.abandonsJobs {
		if err := deployments.AbandonJobs(tx, run); err != nil {
			return err
		}
	}
	if p.rollbackRefusal != "" {
		if err := history.EndRollback(tx, p.stack, p.rollbackRefusal); err != nil {
			return err
		}
	}
	switch {
	case p.updated == nil && proto.Equal(p.before, run):
		return nil
	case p.updated == nil:
	case p.updated.IsReached():
		return deployments.Succeed(tx, random, run)
	case p.updated.State == deployments.Failed:
		deployments.Fail(tx, run, p.updated.Failures...)
	default:
		deployments.Stop(run, p.updated.State)
		deployments.Fail(tx, run, p.updated.Failures...)
	}
	return deployments.Save(tx, random, run)
}

func (p *Plan) storeSummaries(tx *store.Tx, random io.Reader) error {
	for _, open := range openSummaries(tx.Snapshot(), p.stack, p.id) {
		summary := deployments.SummaryOf(tx.Snapshot(), p.stack, open.GetId())
		if p.rolledBack != nil {
			summary.RolledBack = p.rolledBack
		}
		for _, kept := range p.kept {
			if !slices.ContainsFunc(summary.GetKept(), func(other *skepv1.KeptService) bool { return other.GetName() == kept.GetName() }) {
				summary.Kept = append(summary.Kept, kept)
			}
		}
		summary.Kept = slices.DeleteFunc(summary.Kept, func(k *skepv1.KeptService) bool { return slices.Contains(p.rolledBack, k.GetName()) })
		if p.verdict != nil {
			if err := p.endSummary(tx, random, summary); err != nil {
				return err
			}
		}
		if err := deployments.PutSummary(tx, random, summary); err != nil {
			return err
		}
	}
	return nil
}

// endSummary gives a summary the verdict, and records what follows from that for its stack.
func (p *Plan) endSummary(tx *store.Tx, random io.Reader, summary *skepv1.DeploymentSummary) error {
	mask := p.mask(tx.Snapshot())
	var warnings []string
	if m := maintenance.Of(tx.Snapshot(), p.stack); m != nil {
		warnings = append(warnings, maintenance.Describe(m))
	}
	for _, text := range deployments.Warnings(p.run) {
		warnings = append(warnings, mask.Text(text))
	}
	summary.HasCanaries = p.run.GetHasCanaries()
	deployments.AddWarnings(summary, warnings)
	deployments.End(tx, summary, p.verdict.State, p.errorText(mask), deployments.Summarize(p.verdict.Failures...))
	rollback.NoteBroken(tx.Snapshot(), summary, p.run, p.down)
	deployments.NoteCause(tx.Snapshot(), summary, p.run)
	summary.Cause = mask.Text(summary.GetCause())
	if err := gitsource.NoteLeft(tx, random, summary, p.run); err != nil {
		return err
	}
	if err := deployments.AcceptData(tx, random, summary, p.run); err != nil {
		return err
	}
	return deployments.MarkRepaired(tx, random, summary)
}

func (p *Plan) mask(s *store.Snapshot) variables.Mask {
	return variables.MaskOf(variables.Records().Get(s, p.stack))
}

// errorText renders the failures of the verdict, with the note that explains masked values.
func (p *Plan) errorText(mask variables.Mask) string {
	return mask.Error(errors.New(p.verdict.Reason())).Error()
}

// Log returns what a client would have printed, and the summaries that have no client to store that. Both are empty
// unless the plan ends the deployment.
func (p *Plan) Log(s *store.Snapshot) (text string, summaries []*skepv1.DeploymentSummary) {
	if p.verdict == nil {
		return "", nil
	}
	var lines []string
	for _, m := range p.run.GetMessages() {
		lines = append(lines, m.GetText())
	}
	mask := p.mask(s)
	text = mask.Text(strings.Join(append(lines, p.run.GetProgress()...), "\n")) + "\n" + p.errorText(mask)
	hasClient := func(summary *skepv1.DeploymentSummary) bool { return summary.GetAttempt() != "" }
	return strings.TrimSpace(text) + "\n", slices.DeleteFunc(openSummaries(s, p.stack, p.id), hasClient)
}
