package releases

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// longPoll is how long GetDeployment waits for a change.
const longPoll = 5 * time.Second

// Deployments stores the deployments that the leader runs. It implements skepv1.DeploymentsServer and has no state.
//
// It does not admit their services: each is checked when it is written, with the permissions that the user has then.
type Deployments struct {
	skepv1.UnimplementedDeploymentsServer

	// Logs stores the logs of deployments. It may be nil.
	Logs *deploylogs.Store

	state  replica.State
	random io.Reader
}

// NewDeployments returns a Deployments that takes IDs from random.
func NewDeployments(state replica.State, random io.Reader) *Deployments {
	return &Deployments{state: state, random: random}
}

// StartDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) StartDeployment(ctx context.Context, req *skepv1.StartDeploymentRequest) (*skepv1.StartDeploymentResponse, error) {
	stack, person := req.GetStack(), wire.PrincipalOf(ctx)
	if person == nil {
		return nil, wire.ToStatus(model.Errorf(model.Denied, "permission denied: a deployment must be started on behalf of a user"))
	}
	if size := proto.Size(req); size > deployments.MaxBytes {
		return nil, wire.ToStatus(model.Invalidf("stack %s: its services take %d KiB, and the leader stores at most %d KiB: use `skep deploy`",
			stack, size>>10, deployments.MaxBytes>>10))
	}
	id, err := model.NewID(d.random)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	record := &skepv1.Deployment{Id: id, Stack: stack, Person: person, From: req.GetFrom(), Digest: req.GetDigest(), Options: req.GetOptions()}
	for _, s := range req.GetServices() {
		record.Services = append(record.Services, &skepv1.DeploymentService{
			Name: s.GetName(), Definition: s.GetDefinition(), Images: s.GetImages(), Volumes: s.GetVolumes(), Constraints: s.GetConstraints(),
			HasFailureAction: s.GetHasFailureAction(),
		})
	}
	resp := new(skepv1.StartDeploymentResponse)
	after, err := d.update(ctx, stack, func(tx *store.Tx) error {
		s := tx.Snapshot()
		if !deployments.HasRoom(s, stack) {
			return model.Errorf(model.Precondition, "stack %s: the swarm already has %d running or failed deployments: "+
				"deploy or remove the stacks that `skep status` reports, or use `skep deploy`", stack, deployments.Max)
		}
		submit := func(run *skepv1.Deployment) (err error) {
			resp.Id = run.GetId()
			resp.SummaryId, err = deployments.Submit(
				tx, d.random, req.GetSummaryId(), person.GetWho(), req.GetOptions().GetMessage(), run, resp.GetJoined())
			return err
		}
		old := deployments.Records().Get(s, stack)
		isSame := old.GetEnded() == nil && old.GetDigest() != "" && old.GetDigest() == req.GetDigest()
		mayAwaitBackup := !old.GetOptions().GetSkipBackup() && deployments.Remaining(old) == len(old.GetServices())
		if resp.Joined = isSame && (!req.GetOptions().GetSkipBackup() || !mayAwaitBackup); resp.GetJoined() {
			return submit(old)
		}
		if req.GetProtectJobs() {
			if resp.RunningJob = deployments.RunningJob(s, stack); resp.GetRunningJob() != "" {
				return nil
			}
		}
		deployments.Stop(old, deployments.Replaced)
		if err := deployments.Cancel(tx, d.random, old, deployments.Canceled(person.GetWho(), "started another one")); err != nil {
			return err
		}
		if err := history.PruneGenerated(tx, stack, func(id string) bool { return refersTo(record, id) }); err != nil {
			return err
		}
		record.Started = timestamppb.New(tx.Now())
		if err := deployments.Put(tx, d.random, record); err != nil {
			return err
		}
		return submit(record)
	})
	if err != nil {
		return nil, err
	}
	resp.RaftIndex = after.Index()
	return resp, nil
}

// refersTo reports whether a service of a deployment uses the object with an ID.
func refersTo(d *skepv1.Deployment, id string) bool {
	return slices.ContainsFunc(d.GetServices(), func(s *skepv1.DeploymentService) bool {
		return bytes.Contains(s.GetDefinition(), []byte(id))
	})
}

// GetDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) GetDeployment(ctx context.Context, req *skepv1.GetDeploymentRequest) (*skepv1.GetDeploymentResponse, error) {
	stack, cursor := req.GetStack(), d.state.Follow()
	s, err := d.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	wait, cancel := context.WithTimeout(ctx, longPoll)
	defer cancel()
	for req.GetVersion() != 0 && deployments.Version(s, stack) == req.GetVersion() && checkStack(ctx, s, stack) == nil {
		if _, _, err := cursor.Next(wait); err != nil {
			break
		}
		if cursor.Snapshot().Index() > s.Index() {
			s = cursor.Snapshot()
		}
	}
	if err := checkStack(ctx, s, stack); err != nil {
		return nil, wire.ToStatus(err)
	}
	record := deployments.Find(s, stack, req.GetId())
	if record == nil {
		return nil, wire.ToStatus(model.Errorf(model.NotFound,
			"stack %s has no recent deployment %q: `skep history %[1]s` shows what was deployed", stack, req.GetId()))
	}
	record.Person, record.From, record.Digest = &skepv1.Person{Who: record.GetPerson().GetWho()}, "", ""
	for _, service := range record.GetServices() {
		service.Definition = nil // it has registry credentials
	}
	return &skepv1.GetDeploymentResponse{Deployment: record, Version: deployments.Version(s, stack)}, nil
}

// CancelDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) CancelDeployment(ctx context.Context, req *skepv1.CancelDeploymentRequest) (*skepv1.CancelDeploymentResponse, error) {
	_, err := d.update(ctx, req.GetStack(), func(tx *store.Tx) error {
		record := deployments.Records().Get(tx.Snapshot(), req.GetStack())
		if req.GetId() != "" && req.GetId() != record.GetId() {
			return nil
		}
		return deployments.Cancel(tx, d.random, record, deployments.Canceled(cmp.Or(wire.PrincipalOf(ctx).GetWho(), "a user"), "stopped it"))
	})
	if err != nil {
		return nil, err
	}
	return new(skepv1.CancelDeploymentResponse), nil
}

// update runs an unrestricted transaction if a stack is in the caller's scope.
func (d *Deployments) update(ctx context.Context, stack string, fn func(*store.Tx) error) (*store.Snapshot, error) {
	after, err := d.state.Update(ctx, func(tx *store.Tx) error {
		if err := checkStack(ctx, tx.Snapshot(), stack); err != nil {
			return err
		}
		return fn(tx)
	})
	return after, wire.ToStatus(err)
}

// checkStack fails unless a name is that of a stack in the caller's scope.
func checkStack(ctx context.Context, s *store.Snapshot, stack string) error {
	if !stackname.Valid(stack) {
		return model.Invalidf("%q is not the name of a stack", stack)
	}
	visibility, err := scope.Of(ctx, s)
	if err == nil && visibility != nil && !visibility.HoldsServicesOf(stack) {
		return visibility.OutsideError("stack", stack)
	}
	return err
}
