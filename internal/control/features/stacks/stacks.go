// Package stacks serves `skep rm`: it lists what outlives the services of a stack, and deletes the records among that.
// The client deletes volumes and secrets through the calls that exist for them. There is no state here.
package stacks

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/hostpaths"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
	"github.com/skep-dev/skep/internal/core/release/stackcopies"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.StacksServer.
type Server struct {
	skepv1.UnimplementedStacksServer

	state replica.State
	call  hostpaths.Caller
}

// New returns a Server that reaches the nodes through call.
func New(state replica.State, call hostpaths.Caller) *Server {
	return &Server{state: state, call: call}
}

func check(ctx context.Context, s *store.Snapshot, stack string) error {
	if !stackname.Valid(stack + "_x") { // as the name of a service begins
		return model.Invalidf("%.80q is not a valid name of a stack: `skep ls` lists all services", stack)
	}
	if err := scope.CheckStack(ctx, s, stack); err != nil {
		return err
	}
	return checkSpelling(s, stack)
}

// checkSpelling refuses a name that differs in case from the stack's. The records ignore case, and the filters by which
// the client finds services and secrets do not, so it would delete only half of the stack.
func checkSpelling(s *store.Snapshot, stack string) error {
	var spelled string
	for _, table := range []model.Table{model.Services, model.Secrets} {
		for object := range s.OfStack(table, stack) {
			spelled = stackname.FromLabel(model.AnnotationsOf(object))
			if spelled == stack {
				return nil
			}
		}
	}
	if spelled == "" {
		return nil
	}
	return model.Errorf(model.Precondition, "stack %s is spelled %s: to delete it, run `skep rm %[2]s --purge`", stack, spelled)
}

// GetStackContents implements skepv1.StacksServer.
func (o *Server) GetStackContents(ctx context.Context, req *skepv1.GetStackContentsRequest) (*skepv1.StackContents, error) {
	stack := req.GetStack()
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if err := check(ctx, s, stack); err != nil {
		return nil, wire.ToStatus(err)
	}
	contents := &skepv1.StackContents{
		Variables:        slices.Sorted(maps.Keys(variables.Records().Get(s, stack).GetValues())),
		UsedElsewhere:    usedElsewhere(s, stack),
		HasGitConnection: gitsource.Records().Get(s, stack) != nil,
		InMaintenance:    s.IDByName(model.Resources, model.MaintenanceKind+"/"+stack) != "",
		HasRecords:       len(recordsOf(s, stack)) > 0 || stackcopies.Get(s, stack) != nil,
	}
	if req.GetVolumes() {
		if err := restores.CheckCopyIdle(s, stack); err != nil { // it would add a volume after the list
			return nil, wire.ToStatus(err)
		}
		contents.Volumes, err = o.volumesOf(ctx, s, stack)
	}
	return contents, wire.ToStatus(err)
}

// usedElsewhere returns the IDs of the secrets, configs and networks of a stack that other services use.
func usedElsewhere(s *store.Snapshot, stack string) []string {
	var ids []string
	add := func(id string, a *api.Annotations) {
		if stackname.Same(stackname.FromLabel(a), stack) {
			ids = append(ids, id)
		}
	}
	for service := range s.Services() {
		spec := service.GetSpec()
		if stackname.Same(stackname.FromLabel(spec.GetAnnotations()), stack) {
			continue
		}
		for _, r := range spec.GetTask().GetContainer().GetSecrets() {
			add(r.GetSecretId(), s.Secret(r.GetSecretId()).GetSpec().GetAnnotations())
		}
		for _, r := range spec.GetTask().GetContainer().GetConfigs() {
			add(r.GetConfigId(), s.Config(r.GetConfigId()).GetSpec().GetAnnotations())
		}
		for _, a := range model.NetworksOf(spec) {
			add(a.GetTarget(), s.Network(a.GetTarget()).GetSpec().GetAnnotations())
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ForgetStack implements skepv1.StacksServer.
func (o *Server) ForgetStack(ctx context.Context, req *skepv1.ForgetStackRequest) (*skepv1.ForgetStackResponse, error) {
	stack := req.GetStack()
	_, err := o.state.Update(ctx, func(tx *store.Tx) error {
		s := tx.Snapshot()
		if err := check(ctx, s, stack); err != nil {
			return err
		}
		if isDeployed(s, stack) {
			return model.Errorf(model.Precondition, "stack %s is being deployed again, so its variables are kept: "+
				"when that has ended, repeat `skep rm %[1]s --purge`", stack)
		}
		if err := stackvariables.RemoveAll(ctx, tx, rand.Reader, stack); err != nil {
			return err
		}
		for _, r := range recordsOf(s, stack) {
			if err := tx.Remove(model.Resources, r.GetId()); err != nil {
				return err
			}
		}
		return restores.ForgetCopy(tx, stack)
	})
	return new(skepv1.ForgetStackResponse), wire.ToStatus(err)
}

// isKnown reports whether a stack has services, or may be deployed again from what the swarm has of it.
func isKnown(s *store.Snapshot, stack string) bool {
	hasVariables := len(variables.Records().Get(s, stack).GetValues()) > 0
	return isDeployed(s, stack) || hasVariables || gitsource.Records().Get(s, stack) != nil
}

// isDeployed reports whether a stack has a service, or a deployment that may still create one.
func isDeployed(s *store.Snapshot, stack string) bool {
	for range s.ServicesOfStack(stack) {
		return true
	}
	d := deployments.Records().Get(s, stack)
	return d != nil && d.GetEnded() == nil && d.GetError() == ""
}

// forgottenKinds are those of the records that are named KIND/STACK, and go when a stack is purged.
func forgottenKinds() []string {
	return []string{
		model.ImportedProjectKind, model.DeploymentHistoryKind, model.EndedDeploymentsKind, model.DeploymentKind, model.MaintenanceKind,
	}
}

// recordsOf returns what ForgetStack deletes, apart from the variables.
func recordsOf(s *store.Snapshot, stack string) []*api.Resource {
	var list []*api.Resource
	for _, kind := range forgottenKinds() {
		if r, ok := s.Get(model.Resources, s.IDByName(model.Resources, kind+"/"+stack)).(*api.Resource); ok && r.GetKind() == kind {
			list = append(list, r)
		}
	}
	if r := holds.Resource(s, holds.OfStack(s, stack)); r != nil { // a new stack of that name must not wait for its restore
		list = append(list, r)
	}
	for _, p := range projectvolumes.OfStack(s, stack) {
		if len(volumes.ConsumersOf(s, p.GetName())) == 0 { // otherwise it goes with its volume
			list = append(list, projectvolumes.Records().Resource(s, p.GetName()))
		}
	}
	return list
}
