package projects

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/imported"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// maxImportedBytes bounds the record of an imported project.
const maxImportedBytes = 256 << 10

// GetImportedProject implements skepv1.ImportedProjectsServer.
func (o *Server) GetImportedProject(ctx context.Context, req *skepv1.GetImportedProjectRequest) (*skepv1.ImportedProject, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if found := imported.Records().Get(s, req.GetStack()); found != nil {
		return found, nil
	}
	return &skepv1.ImportedProject{Stack: req.GetStack()}, nil
}

// SetImportedProject implements skepv1.ImportedProjectsServer.
func (o *Server) SetImportedProject(ctx context.Context, req *skepv1.ImportedProject) (*skepv1.SetImportedProjectResponse, error) {
	if err := checkImported(req); err != nil {
		return nil, wire.ToStatus(err)
	}
	_, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		if err := scope.CheckStack(ctx, tx.Snapshot(), req.GetStack()); err != nil {
			return err
		}
		if len(req.GetFiles()) == 0 {
			if stored := imported.Records().Resource(tx.Snapshot(), req.GetStack()); stored != nil {
				return tx.Remove(model.Resources, stored.GetId())
			}
			return nil
		}
		if err := imported.Records().Put(tx, o.random, req.GetStack(), req); err != nil {
			return err
		}
		return quotas.CheckRecords(tx.Snapshot(), model.ImportedProjectKind, req.GetStack(), "records of imported projects")
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.SetImportedProjectResponse), nil
}

func checkImported(req *skepv1.ImportedProject) error {
	if proto.Size(req) > maxImportedBytes {
		return model.Invalidf("stack %.80s: the names of its files and variables exceed %d KiB: use fewer variables",
			req.GetStack(), maxImportedBytes>>10)
	}
	if !stackname.Valid(req.GetStack() + "_x") { // as the name of a service begins
		return model.Invalidf("%.80q is not a valid name of a stack: use only a-z, 0-9, _ and -", req.GetStack())
	}
	return nil
}
