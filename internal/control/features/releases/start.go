package releases

import (
	"bytes"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// StartDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) StartDeployment(ctx context.Context, req *skepv1.StartDeploymentRequest) (*skepv1.StartDeploymentResponse, error) {
	record, err := d.newRecord(ctx, req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	parts := deployments.Split(req.GetDefinitions())
	record.Parts = uint32(len(parts))
	resp, err := d.store(ctx, req, record, parts)
	if resp.GetId() != record.GetId() && len(parts) > 1 { // the leader also deletes them when they expire
		_, _ = d.state.Update(ctx, func(tx *store.Tx) error {
			if deployments.Records().Get(tx.Snapshot(), record.GetStack()).GetId() == record.GetId() { // despite an error
				return nil
			}
			return deployments.RemoveParts(tx, record)
		})
	}
	return resp, err
}

// newRecord validates a request, and returns its deployment.
func (d *Deployments) newRecord(ctx context.Context, req *skepv1.StartDeploymentRequest) (*skepv1.Deployment, error) {
	stack, person := req.GetStack(), wire.PrincipalOf(ctx)
	if person == nil {
		return nil, model.Errorf(model.Denied, "permission denied: a deployment must be started on behalf of a user")
	}
	size := proto.Size(&skepv1.DeploymentPart{Definitions: req.GetDefinitions()})
	if err := deployments.CheckSize(stack, len(req.GetServices()), size); err != nil {
		return nil, err
	}
	id, err := model.NewID(d.random)
	if err != nil {
		return nil, err
	}
	record := &skepv1.Deployment{
		Id: id, Stack: stack, Person: person, From: req.GetFrom(), Digest: req.GetDigest(), Options: req.GetOptions(),
		Phase: deployments.BackingUp,
	}
	for _, s := range req.GetServices() {
		record.Services = append(record.Services, &skepv1.DeploymentService{
			Name: s.GetName(), Images: s.GetImages(), Volumes: s.GetVolumes(), Constraints: s.GetConstraints(),
			HasFailureAction: s.GetHasFailureAction(), Reason: s.GetReason(),
		})
	}
	return record, nil
}

// store writes each part of a deployment in a transaction of its own, and starts the deployment with the last one.
func (d *Deployments) store(
	ctx context.Context, req *skepv1.StartDeploymentRequest, record *skepv1.Deployment, parts []*skepv1.DeploymentPart,
) (*skepv1.StartDeploymentResponse, error) {
	last := len(parts) - 1
	for number, part := range parts[:last] {
		_, err := d.update(ctx, req.GetStack(), func(tx *store.Tx) error { return deployments.PutPart(tx, d.random, record, number, part) })
		if err != nil {
			return nil, err
		}
	}
	var resp *skepv1.StartDeploymentResponse
	after, err := d.update(ctx, req.GetStack(), func(tx *store.Tx) (err error) {
		resp, err = d.start(tx, req, record)
		if err != nil || resp.GetId() != record.GetId() {
			return err
		}
		return deployments.PutPart(tx, d.random, record, last, parts[last])
	})
	if err != nil {
		return nil, err
	}
	resp.RaftIndex = after.Index()
	return resp, nil
}

// start makes a deployment the record of its stack, unless the caller joins an identical one, or a job is in the way.
func (d *Deployments) start(
	tx *store.Tx, req *skepv1.StartDeploymentRequest, record *skepv1.Deployment,
) (*skepv1.StartDeploymentResponse, error) {
	stack, who := req.GetStack(), record.GetPerson().GetWho()
	old := deployments.Records().Get(tx.Snapshot(), stack)
	isSame := old.GetEnded() == nil && old.GetDigest() != "" && old.GetDigest() == req.GetDigest()
	mayAwaitBackup := !old.GetOptions().GetSkipBackup() && old.GetPhase() == deployments.BackingUp
	resp := &skepv1.StartDeploymentResponse{Joined: isSame && (!req.GetOptions().GetSkipBackup() || !mayAwaitBackup)}
	if resp.GetJoined() {
		record = old
	} else {
		if job := deployments.RunningJob(tx.Snapshot(), stack); job != "" && req.GetProtectJobs() {
			return &skepv1.StartDeploymentResponse{RunningJob: job}, nil
		}
		if err := d.replace(tx, old, record, req.GetDefinitions()); err != nil {
			return nil, err
		}
	}
	summaryID, err := deployments.Submit(tx, d.random, req.GetSummaryId(), who, req.GetOptions().GetMessage(), record, resp.GetJoined())
	if err != nil {
		return nil, err
	}
	resp.Id, resp.SummaryId = record.GetId(), summaryID
	if err := stackvariables.NoteDeployment(tx, d.random, record, summaryID, req.GetGivenVariables()); err != nil {
		return nil, err
	}
	return resp, deployments.NoteDependencies(tx, d.random, record, req.GetDefinitions())
}

// replace stores a deployment in place of the old one of its stack, which may be nil.
func (d *Deployments) replace(tx *store.Tx, old, record *skepv1.Deployment, definitions []*skepv1.ServiceDefinition) error {
	deployments.Stop(old, deployments.Replaced)
	if err := deployments.Cancel(tx, d.random, old, deployments.Canceled(record.GetPerson().GetWho(), "started another one")); err != nil {
		return err
	}
	if err := deployments.MakeRoom(tx, d.random, record.GetStack()); err != nil {
		return err
	}
	isWanted := func(id string) bool {
		return slices.ContainsFunc(definitions, func(s *skepv1.ServiceDefinition) bool { return bytes.Contains(s.GetSpec(), []byte(id)) })
	}
	if err := history.PruneGenerated(tx, record.GetStack(), isWanted); err != nil {
		return err
	}
	record.Started = timestamppb.New(tx.Now())
	return deployments.Put(tx, d.random, record)
}
