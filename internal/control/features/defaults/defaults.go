package defaults

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/orch"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server manages the default security options for services that do not set their own. It
// implements skepv1.DefaultsServer.
type Server struct {
	skepv1.UnimplementedDefaultsServer

	state  txn.State
	random io.Reader
}

// New returns a Defaults that takes ids from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// ListDefaults returns the defaults and their effect on each affected service.
func (d *Server) ListDefaults(ctx context.Context, _ *skepv1.ListDefaultsRequest) (*skepv1.ListDefaultsResponse, error) {
	s, err := d.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return defaultsList(s, s.Defaults()), nil
}

// ChangeDefaults sets and removes defaults. With DryRun it writes nothing, and returns the resulting
// defaults and the services whose new containers would differ.
func (d *Server) ChangeDefaults(ctx context.Context, req *skepv1.ChangeDefaultsRequest) (*skepv1.ListDefaultsResponse, error) {
	added, err := model.ReadHardening(req.GetSet())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if _, err := added.Without(req.GetRemove()); err != nil {
		return nil, wire.ToStatus(err)
	}
	level, feature := model.LevelPolicies, "defaults"
	if added.UserNS {
		level, feature = model.LevelTeams, "user namespaces"
	}
	featurelevel.Await(ctx, d.state.Unscoped(), level)
	change := func(s *store.Snapshot) (was, now model.Defaults, err error) {
		if err := featurelevel.Require(s, level, feature); err != nil {
			return nil, nil, err
		}
		was = s.Defaults()
		if now = maps.Clone(was); now == nil {
			now = model.Defaults{}
		}
		stack := now.Merge(req.GetStack())
		h, err := now[stack].Without(req.GetRemove())
		now[stack] = h.With(added)
		return was, now, err
	}
	if req.GetDryRun() {
		s, err := d.state.Read(ctx)
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		was, now, err := change(s)
		if err != nil {
			return nil, wire.ToStatus(err)
		}
		return defaultsDifference(s, was, now), nil
	}
	var resp *skepv1.ListDefaultsResponse
	err = d.state.Update(ctx, func(tx *store.Tx) error {
		_, now, err := change(tx.Snapshot())
		if err != nil {
			return err
		}
		if err := tx.SetDefaults(d.random, now); err != nil {
			return err
		}
		resp = defaultsList(tx.Snapshot(), now)
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// defaultsList describes the effect of defaults on the services that they change and on those that opt out.
func defaultsList(s *store.Snapshot, d model.Defaults) *skepv1.ListDefaultsResponse {
	resp := new(skepv1.ListDefaultsResponse)
	for _, stack := range slices.Sorted(maps.Keys(d)) {
		if values := d[stack].Values(); len(values) > 0 {
			resp.Defaults = append(resp.Defaults, &skepv1.StackDefaults{Stack: stack, Values: values})
		}
	}
	if len(resp.GetDefaults()) == 0 {
		return resp
	}
	for service := range s.Services() {
		if h := hardened(s, service, d); len(h.GetGets())+len(h.GetWithout()) > 0 {
			resp.Services = append(resp.Services, h)
		}
	}
	slices.SortFunc(resp.GetServices(), func(a, b *skepv1.HardenedService) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return resp
}

// defaultsDifference is defaultsList for the services whose next containers a change of defaults changes.
func defaultsDifference(s *store.Snapshot, was, now model.Defaults) *skepv1.ListDefaultsResponse {
	resp := defaultsList(s, now)
	resp.Services = nil
	for service := range s.Services() {
		a, task := service.GetSpec().GetAnnotations(), service.GetSpec().GetTask()
		if !slices.Equal(was.For(a, task).Values(), now.For(a, task).Values()) {
			resp.Services = append(resp.Services, hardened(s, service, now))
		}
	}
	slices.SortFunc(resp.GetServices(), func(a, b *skepv1.HardenedService) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return resp
}

func hardened(s *store.Snapshot, service *api.Service, d model.Defaults) *skepv1.HardenedService {
	a := service.GetSpec().GetAnnotations()
	gets := d.For(a, service.GetSpec().GetTask())
	out := &skepv1.HardenedService{Name: a.GetName(), Gets: gets.Values(), Without: model.NoDefaults(a.GetLabels())}
	for t := range s.TasksByService(service.GetId()) {
		if !orch.Runs(t, s.Node(t.GetNodeId())) {
			continue
		}
		out.Running++
		if !model.HardeningOf(t).Covers(gets) {
			out.Behind++
		}
	}
	return out
}

// Notes returns notes for `skep explain` on the defaults that apply to a service, and on how many
// of its tasks predate them.
func Notes(s *store.Snapshot, service *api.Service) []string {
	d := s.Defaults()
	if len(d) == 0 {
		return nil
	}
	h := hardened(s, service, d)
	var list []string
	if len(h.GetGets()) > 0 {
		list = append(list, fmt.Sprintf("its containers get by default: %s (see `skep defaults ls`)", strings.Join(h.GetGets(), ", ")))
	}
	if h.GetBehind() > 0 {
		list = append(list, fmt.Sprintf("%d of %d tasks started before that; they get it with `docker service update --force %s`",
			h.GetBehind(), h.GetRunning(), h.GetName()))
	}
	return list
}
