package releases

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// History lists the revisions of services and stacks, and rolls back to them. It implements skepv1.HistoryServer.
type History struct {
	skepv1.UnimplementedHistoryServer

	ops *ops.Ops
	// Plans previews rollbacks. Replace it before the first call.
	Plans *Plans
}

// NewHistory returns a History that changes services through o.
func NewHistory(o *ops.Ops) *History { return &History{ops: o, Plans: NewPlans(o)} }

// ListRevisions implements skepv1.HistoryServer.
func (h *History) ListRevisions(ctx context.Context, req *skepv1.ListRevisionsRequest) (*skepv1.ListRevisionsResponse, error) {
	service, s, err := txn.Read[*api.Service](ctx, h.ops.State(), model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	list := history.Of(s, service.GetId())
	current := history.Current(service, list)
	resp := new(skepv1.ListRevisionsResponse)
	for i, r := range list {
		info := &skepv1.RevisionInfo{Number: r.Number, At: r.At, Who: r.Who, Message: r.Message, Current: i == current, Incomplete: r.Incomplete}
		if i+1 < len(list) {
			info.Changes = settingChanges(s, list[i+1].Spec, r.Spec)
		}
		resp.Revisions = append(resp.Revisions, info)
	}
	if req.GetFrom() != 0 || req.GetTo() != 0 {
		from, err := numbered(service, list, req.GetFrom())
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		to, err := numbered(service, list, req.GetTo())
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		resp.Compared = settingChanges(s, from.Spec, to.Spec)
	}
	return resp, nil
}

// numbered returns one of the revisions of a service.
func numbered(service *api.Service, list []history.Revision, number uint64) (history.Revision, error) {
	i := slices.IndexFunc(list, func(r history.Revision) bool { return r.Number == number })
	if i < 0 {
		name := service.GetSpec().GetAnnotations().GetName()
		return history.Revision{}, model.Errorf(model.NotFound,
			"the swarm remembers no revision %d of service %s: `skep history %s` lists those that it does", number, name, name)
	}
	return list[i], nil
}

// settingChanges returns the differences between two specs of a service.
func settingChanges(s *store.Snapshot, from, to *api.ServiceSpec) []*skepv1.SettingChange {
	var list []*skepv1.SettingChange
	for _, d := range history.Changes(s, from, to) {
		list = append(list, &skepv1.SettingChange{What: d.What, From: d.From, To: d.To})
	}
	return append(list, versions.Changes(s, from, to)...)
}

// lastThatRan chooses the target of a rollback among n revisions, which are ordered newest first: the first one after
// current that ran and would change something, else the first that ran, else -1.
func lastThatRan(current, n int, ran, changes func(i int) bool) int {
	same := -1
	for i := current + 1; i < n; i++ {
		switch {
		case !ran(i):
		case changes(i):
			return i
		case same < 0:
			same = i
		}
	}
	return same
}

// ReturnTo implements skepv1.HistoryServer.
func (h *History) ReturnTo(ctx context.Context, req *skepv1.ReturnToRequest) (*skepv1.ReturnToResponse, error) {
	service, s, err := txn.Read[*api.Service](ctx, h.ops.State(), model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	name := service.GetSpec().GetAnnotations().GetName()
	list := history.WithVerdicts(s, service)
	number := req.GetNumber()
	if number == 0 {
		before := lastThatRan(history.Current(service, list), len(list),
			func(i int) bool { return !list[i].Incomplete },
			func(i int) bool { return !history.Same(versions.Restored(s, list[i].Spec), service.GetSpec()) })
		if before < 0 && len(list) == history.Kept && service.GetPreviousSpec() != nil {
			return nil, wire.ToStatus(model.Errorf(model.Precondition,
				"none of the earlier revisions of service %s that the swarm remembers has run: "+
					"`docker service rollback %[1]s` returns to the last version that did", name))
		}
		if before < 0 {
			return nil, wire.ToStatus(model.Errorf(model.Precondition,
				"the swarm remembers nothing of service %s that ran before its current revision: "+
					"`skep history %s` lists the revisions", name, name))
		}
		number = list[before].Number
	}
	wanted, err := numbered(service, list, number)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	spec := versions.Restored(s, wanted.Spec)
	encoded, err := proto.Marshal(spec)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := &skepv1.ReturnToResponse{Number: wanted.Number, Changes: settingChanges(s, service.GetSpec(), spec)}
	if req.GetDryRun() {
		resp.Plan, err = h.Plans.plan(ctx, &skepv1.PlanStackRequest{Services: [][]byte{encoded}}, true)
		return resp, err
	}
	if history.Same(spec, service.GetSpec()) && !model.IsJob(spec) && !rollout.CurrentOf(s, service).GetPaused() {
		return resp, nil // a write would hide the last rollback and its cause
	}
	if c := spec.GetTask().GetContainer(); c != nil {
		c.PullOptions = service.GetSpec().GetTask().GetContainer().GetPullOptions()
	}
	version := service.GetMeta().GetVersion()
	if req.GetServiceVersion() != 0 {
		version = &api.Version{Index: req.GetServiceVersion()}
	}
	if resp.RolloutId, err = h.restore(ctx, service.GetId(), version, spec); err != nil {
		return nil, err
	}
	return resp, nil
}

// restore gives a service an earlier spec, and returns the ID of the rollout that this begins or continues.
func (h *History) restore(ctx context.Context, serviceID string, version *api.Version, spec *api.ServiceSpec) (uint64, error) {
	if _, err := h.ops.UpdateService(admission.Restoring(admission.SkipImageAccess(ctx)),
		&api.UpdateServiceRequest{ServiceId: serviceID, ServiceVersion: version, Spec: spec}); err != nil {
		return 0, err
	}
	s := h.ops.State().Unscoped().View()
	return rollout.After(rollout.Of(s, s.Service(serviceID)), version.GetIndex()).GetId(), nil
}
