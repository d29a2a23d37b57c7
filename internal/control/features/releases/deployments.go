package releases

import (
	"context"
	"io"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// maxDeployments bounds the running and failed deployments of a swarm.
	maxDeployments = 100
	// maxDeploymentBytes bounds the services of one deployment.
	maxDeploymentBytes = 512 << 10
)

// Deployments stores the deployments that the leader runs. It implements skepv1.DeploymentsServer and has no state.
//
// It does not admit their services: each is checked when it is written, with the permissions that the user has then.
type Deployments struct {
	skepv1.UnimplementedDeploymentsServer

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
	if size := proto.Size(req); size > maxDeploymentBytes {
		return nil, wire.ToStatus(model.Invalidf("stack %s: its services take %d KiB, and the leader stores at most %d KiB: use `skep deploy`",
			stack, size>>10, maxDeploymentBytes>>10))
	}
	id, err := model.NewID(d.random)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	record := &skepv1.Deployment{Id: id, Stack: stack, Person: person, From: req.GetFrom()}
	for _, s := range req.GetServices() {
		record.Services = append(record.Services, &skepv1.DeploymentService{Name: s.GetName(), Definition: s.GetDefinition()})
	}
	featurelevel.Await(ctx, d.state, model.LevelEvents)
	after, err := d.update(ctx, stack, func(tx *store.Tx) error {
		s := tx.Snapshot()
		if err := featurelevel.Require(s, model.LevelEvents, "deployments that the leader runs"); err != nil {
			return err
		}
		if deployments.Of(s, stack) == nil && len(deployments.All(s)) >= maxDeployments {
			return model.Errorf(model.Precondition, "stack %s: the swarm already has %d running or failed deployments: "+
				"deploy or remove the stacks that `skep status` reports, or use `skep deploy`", stack, maxDeployments)
		}
		record.Started = timestamppb.New(tx.Now())
		return deployments.Put(tx, d.random, record)
	})
	if err != nil {
		return nil, err
	}
	return &skepv1.StartDeploymentResponse{RaftIndex: after.Index()}, nil
}

// CancelDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) CancelDeployment(ctx context.Context, req *skepv1.CancelDeploymentRequest) (*skepv1.CancelDeploymentResponse, error) {
	if _, err := d.update(ctx, req.GetStack(), func(tx *store.Tx) error { return deployments.Remove(tx, req.GetStack()) }); err != nil {
		return nil, err
	}
	return new(skepv1.CancelDeploymentResponse), nil
}

// update runs an unrestricted transaction if a stack is in the caller's scope.
func (d *Deployments) update(ctx context.Context, stack string, fn func(*store.Tx) error) (*store.Snapshot, error) {
	if !stackname.Valid(stack) {
		return nil, wire.ToStatus(model.Invalidf("%q is not the name of a stack", stack))
	}
	after, err := d.state.Update(ctx, func(tx *store.Tx) error {
		visibility, err := scope.Of(ctx, tx.Snapshot())
		if err != nil {
			return err
		}
		if visibility != nil && !visibility.HoldsServicesOf(stack) {
			return visibility.OutsideError("stack", stack)
		}
		return fn(tx)
	})
	return after, wire.ToStatus(err)
}
