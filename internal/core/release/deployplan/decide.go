// Package deployplan decides the next step of a deployment. A deployment is a state machine, whose phase is stored:
//
//	backing up    the services with skep.backup.before-deploy get a backup (backup.go)
//	updating      each service is written once its dependencies are ready (update.go, prune.go)
//	awaiting      core/release/verdict judges the rollouts (await.go)
//	rolling back  after a failure, core/release/rollback plans what returns (rollback.go)
//	ended         the summaries have the verdict (commit.go)
//
// Decide is pure. control/deployer calls it on the leader, stores the result with Plan.Commit, and writes the services as
// the user who has submitted them. The transaction of such a write also marks its service as deployed, so a new leader
// continues where the last one stopped. It only begins the current wait or backup again.
package deployplan

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/store"
)

// View is the input of Decide, which does not modify it.
type View struct {
	// State is the whole state, and Visible the part in the scope of the deployment's user.
	State, Visible *store.Snapshot
	Stack, ID      string
	// Observed has what the nodes report. It is needed once all services are written, and may be nil.
	Observed *skepv1.Observations
	// Routed is as in orch.View, and may be nil.
	Routed func(*api.Task) bool
	// AccessLost says why that user may no longer deploy the stack, or is nil.
	AccessLost error
	// Memory is that of the last plan whose changes were stored, or zero.
	Memory Memory
	// Refusal is set if a write or the rollback of that plan has failed for good.
	Refusal *Refusal
	// Changed has the IDs of the services that have changed since that plan, or whose tasks have.
	Changed map[string]bool
}

// Refusal is the failure of a step.
type Refusal struct {
	// Write is nil for a rollback.
	Write *Write
	Err   error
}

// Memory is what one leader has observed of a deployment.
type Memory struct {
	// services are those of the deployment, in the order of its files.
	services []*service
	backups  []backup
	wait     *wait
	// awaited has the results of the waits that have ended.
	awaited map[string]verdict.Verdict
	// rolledBack are the services that the summaries name as rolled back.
	rolledBack []string
	// refreshed is the name of the last service that has got new credentials or defaults.
	refreshed string
}

// Plan is the next step of a deployment. The caller applies Rollback and calls Commit in one transaction, if Stores says
// so. Then it makes the Writes in their order, up to the first that fails, and decides again.
type Plan struct {
	Memory Memory
	// Rollback, if not nil, is the automatic rollback of the stack, and RollbackCause says why it is made.
	Rollback      *rollback.Plan
	RollbackCause string
	Writes        []*Write
	// Progress has a line for each service while the deployment waits for its rollouts.
	Progress []string
	// Wake is when to decide again if nothing changes. It is zero if the plan has a step to take, or IsOver.
	Wake time.Time
	// IsOver is set if nothing is left to do.
	IsOver bool

	stack, id string
	// before is the record in the view, and run what it becomes. Both are nil if later deployments have displaced it.
	before, run *skepv1.Deployment
	changes
}

// decision is one call of Decide.
type decision struct {
	View
	plan *Plan
	now  time.Time
	// run and memory are those of the plan.
	run    *skepv1.Deployment
	memory *Memory
	// summaries are those of the deployment that have no verdict.
	summaries []*skepv1.DeploymentSummary
}

// Decide returns the next step of a deployment.
func Decide(v View, now time.Time) *Plan {
	p := &Plan{Memory: v.Memory, stack: v.Stack, id: v.ID, before: deployments.Find(v.State, v.Stack, v.ID)}
	p.run = proto.CloneOf(p.before)
	p.Memory.backups, p.Memory.awaited = slices.Clone(v.Memory.backups), maps.Clone(v.Memory.awaited)
	d := &decision{View: v, plan: p, now: now, run: p.run, memory: &p.Memory}
	if d.run != nil && d.run.GetEnded() == nil {
		d.advance()
		return p
	}
	d.summaries = openSummaries(v.State, v.Stack, v.ID)
	switch {
	case len(d.summaries) == 0:
		p.IsOver = true
	case d.run == nil:
		d.end(missed(deployments.Replaced, deployments.NewFailure(deployments.CodeOvertaken, "")))
	case d.run.GetPhase() == deployments.RollingBack:
		d.awaitRollbacks()
	default:
		d.awaitRollouts()
	}
	return p
}

// advance continues a deployment that has services left to write.
func (d *decision) advance() {
	if d.AccessLost != nil {
		d.fail(missed(deployments.Interrupted, deployments.NewFailure(deployments.CodeAccessLost, "", d.AccessLost.Error())))
		return
	}
	if d.memory.services == nil {
		services, err := servicesOf(d.State, d.run)
		if err != nil {
			d.fail(missed(deployments.Failed, &deployments.Failure{Arguments: []string{err.Error()}}))
			return
		}
		d.memory.services = services
	}
	if d.run.GetPhase() == deployments.BackingUp && !d.backUp() {
		return
	}
	d.run.Phase = deployments.Updating
	d.update()
}

// openSummaries returns the summaries that wait for the verdict of a deployment. Clients that have joined it have their
// own.
func openSummaries(s *store.Snapshot, stack, id string) []*skepv1.DeploymentSummary {
	return slices.DeleteFunc(deployments.Summaries(s, stack), func(summary *skepv1.DeploymentSummary) bool {
		return summary.GetDeploymentId() != id || summary.GetState() != deployments.Deploying
	})
}

// Due returns the IDs of the deployments of a stack for which Decide has something to do.
func Due(s *store.Snapshot, stack string) (ids []string) {
	if run := deployments.Records().Get(s, stack); run != nil && run.GetEnded() == nil {
		ids = append(ids, run.GetId())
	}
	for _, summary := range deployments.Summaries(s, stack) {
		if summary.GetState() == deployments.Deploying && !slices.Contains(ids, summary.GetDeploymentId()) {
			ids = append(ids, summary.GetDeploymentId())
		}
	}
	return ids
}

func missed(state deployments.State, failures ...*deployments.Failure) verdict.Verdict {
	return verdict.Verdict{State: state, Failures: failures}
}

// named returns the service with a name, or nil.
func (d *decision) named(name string) *api.Service {
	return d.State.Service(d.State.IDByName(model.Services, name))
}
