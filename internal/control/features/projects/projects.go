// Package projects serves the records of compose projects: of their volumes, and of the files with which they were
// imported. It keeps no state of its own; clients compare the records with their files.
package projects

import (
	"context"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// The limits of a request.
const (
	maxVolumes = 100
	maxBytes   = 1 << 20
)

// Server implements skepv1.ProjectVolumesServer and skepv1.ImportedProjectsServer.
type Server struct {
	skepv1.UnimplementedProjectVolumesServer
	skepv1.UnimplementedImportedProjectsServer

	state  txn.State
	random io.Reader
}

// New returns a Server that takes IDs from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// ListProjectVolumes implements skepv1.ProjectVolumesServer.
func (o *Server) ListProjectVolumes(ctx context.Context, req *skepv1.ListProjectVolumesRequest) (*skepv1.ProjectVolumeList, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.ProjectVolumeList{Stack: req.GetStack(), Volumes: projectvolumes.OfStack(s, req.GetStack())}, nil
}

// SetProjectVolumes implements skepv1.ProjectVolumesServer.
func (o *Server) SetProjectVolumes(ctx context.Context, req *skepv1.ProjectVolumeList) (*skepv1.SetProjectVolumesResponse, error) {
	names, err := check(req)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	_, err = o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		if err := admit(ctx, tx.Snapshot(), req.GetStack(), names); err != nil {
			return err
		}
		if err := forgetUnused(tx, req.GetStack(), names); err != nil {
			return err
		}
		for _, r := range req.GetVolumes() {
			if proto.Equal(r, projectvolumes.Records().Get(tx.Snapshot(), r.GetName())) {
				continue
			}
			if err := projectvolumes.Records().Put(tx, o.random, r.GetName(), r); err != nil {
				return err
			}
		}
		if len(names) == 0 { // it only removes records
			return nil
		}
		return quotas.CheckRecords(tx.Snapshot(), model.ProjectVolumeKind, req.GetStack(), "records of project volumes")
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.SetProjectVolumesResponse), nil
}

// check validates a request, and returns the names of its volumes.
func check(req *skepv1.ProjectVolumeList) (names []string, _ error) {
	if len(req.GetVolumes()) > maxVolumes || proto.Size(req) > maxBytes {
		return nil, model.Invalidf("stack %.80s has more than %d data directories, or too many files in them: use named volumes",
			req.GetStack(), maxVolumes)
	}
	for _, r := range req.GetVolumes() {
		if err := volumes.CheckName(r.GetName()); err != nil {
			return nil, err
		}
		if r.GetStack() != req.GetStack() || !strings.HasPrefix(r.GetName(), req.GetStack()+"_") {
			return nil, model.Invalidf("volume %.80s does not belong to stack %.80q: send it with its own stack", r.GetName(), req.GetStack())
		}
		names = append(names, r.GetName())
	}
	return names, nil
}

func admit(ctx context.Context, whole *store.Snapshot, stack string, names []string) error {
	if err := scope.CheckStack(ctx, whole, stack); err != nil {
		return err
	}
	return scope.CheckVolumes(ctx, whole, names)
}

// forgetUnused removes the records of a stack's volumes that were never created, except those to keep.
func forgetUnused(tx *store.Tx, stack string, keep []string) error {
	s := tx.Snapshot()
	for _, r := range projectvolumes.OfStack(s, stack) {
		name := r.GetName()
		if slices.Contains(keep, name) || len(volumes.ConsumersOf(s, name)) > 0 || len(volumes.MountedBy(s, name)) > 0 {
			continue
		}
		if err := projectvolumes.Forget(tx, name); err != nil {
			return err
		}
	}
	return nil
}
