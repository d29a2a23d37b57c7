package releases

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/control/versions"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// History lists the revisions of services and stacks, and rolls back to them. It implements skepv1.HistoryServer.
type History struct {
	skepv1.UnimplementedHistoryServer

	ops *ops.Ops
	// Plans previews rollbacks. Replace it before the first call.
	Plans *Plans
	// Routed reports whether the nodes route to a task, as in orch.View. It may be nil. Set it before the first call.
	Routed func(*api.Task) bool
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
	resp, differ := new(skepv1.ListRevisionsResponse), callersDiffer(ctx, s)
	for i, r := range list {
		info := &skepv1.RevisionInfo{
			Number: r.Number, At: r.At, Who: r.Who, Message: r.Message, Current: i == current, Incomplete: r.Incomplete, Unstable: r.Unstable,
		}
		if i+1 < len(list) {
			info.Changes = differ(s, list[i+1].Spec, r.Spec)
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
		resp.Compared = differ(s, from.Spec, to.Spec)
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

// settingChanges returns the differences between two specs of a service. They may end up in the log of a CI job, so only
// that of the image has the values of stored variables.
func settingChanges(s *store.Snapshot, from, to *api.ServiceSpec) []*skepv1.SettingChange {
	var list []*skepv1.SettingChange
	mask := sync.OnceValue(func() variables.Mask {
		return variables.MaskOf(variables.Records().Get(s, stackname.FromLabel(from.GetAnnotations())))
	})
	for _, d := range history.ChangesWithoutSecrets(s, from, to) {
		if d.What != "image" {
			d.From, d.To = mask().Text(d.From), mask().Text(d.To)
		}
		list = append(list, &skepv1.SettingChange{What: d.What, From: d.From, To: d.To})
	}
	return append(list, versions.Changes(s, from, to)...)
}

// GetRollout implements skepv1.HistoryServer.
func (h *History) GetRollout(ctx context.Context, req *skepv1.GetRolloutRequest) (*skepv1.RolloutProgress, error) {
	_, s, err := txn.Read[*api.Service](ctx, h.ops.State(), model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	progress, err := health.RolloutProgress(s, req, h.Routed, time.Now())
	return progress, wire.ToStatus(err)
}
