package defaults

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server manages the default security options for services that do not set their own. It
// implements skepv1.DefaultsServer.
type Server struct {
	skepv1.UnimplementedDefaultsServer

	editor policyedit.Editor
}

// New returns a Server that takes ids from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{editor: policyedit.New(all, random)}
}

// ListDefaults returns the defaults and their effect on each affected service.
func (d *Server) ListDefaults(ctx context.Context, _ *skepv1.ListDefaultsRequest) (*skepv1.ListDefaultsResponse, error) {
	s, err := d.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return defaultsList(s), nil
}

// ChangeDefaults sets and removes defaults. With DryRun it writes nothing, and returns the resulting
// defaults and the services whose new containers would differ.
func (d *Server) ChangeDefaults(ctx context.Context, req *skepv1.ChangeDefaultsRequest) (*skepv1.ListDefaultsResponse, error) {
	result, err := d.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change:  func(_ *store.Snapshot, p *skepv1.SwarmPolicy) error { return change(p, req) },
	})
	if err != nil {
		return nil, err
	}
	if !req.GetDryRun() {
		return defaultsList(result.After), nil
	}
	was, now := getter(result.Before), getter(result.After)
	return list(result.After, func(service *api.Service, _ *skepv1.HardenedService) bool {
		return !slices.Equal(was(service).Values(), now(service).Values())
	}), nil
}

// change applies a request to the two entries of its scope: the defaults that are applied, and those that only warn.
// Enforcing a default ends its warning, but a warning lifts nothing.
func change(p *skepv1.SwarmPolicy, req *skepv1.ChangeDefaultsRequest) error {
	added, err := containeropt.ReadHardening(req.GetSet())
	if err != nil {
		return err
	}
	for _, warn := range []bool{false, true} {
		entry := &skepv1.StackDefaults{Team: req.GetTeam(), Stack: req.GetStack(), Warn: warn}
		if i := slices.IndexFunc(p.GetDefaults(), func(d *skepv1.StackDefaults) bool {
			return policyedit.SameScope(d, req) && d.GetWarn() == warn
		}); i >= 0 {
			entry = p.GetDefaults()[i]
			p.Defaults = slices.Delete(p.GetDefaults(), i, i+1)
		}
		h, _ := containeropt.ReadHardening(entry.GetValues()) // validated when stored
		h, err = h.Without(req.GetRemove())
		if err != nil {
			return err
		}
		entry.Values = h.With(added).Values()
		if warn != req.GetWarn() {
			entry.Values = slices.DeleteFunc(h.Values(), func(v string) bool { return warn && slices.Contains(added.Values(), v) })
		}
		if len(entry.GetValues()) > 0 {
			p.Defaults = append(p.Defaults, entry)
		}
	}
	return nil
}

// getter returns a function that says which defaults the new containers of a service get.
func getter(s *store.Snapshot) func(*api.Service) containeropt.Hardening {
	owners, d := teams.Of(s), s.Defaults()
	return func(service *api.Service) containeropt.Hardening {
		return owners.Defaults(d, model.NameOf(service)).For(service.GetSpec().GetAnnotations(), service.GetSpec().GetTask())
	}
}

// defaultsList describes the effect of the defaults on the services that they change and on those that opt out.
func defaultsList(s *store.Snapshot) *skepv1.ListDefaultsResponse {
	resp := list(s, func(_ *api.Service, h *skepv1.HardenedService) bool { return len(h.GetGets())+len(h.GetWithout()) > 0 })
	if len(resp.GetDefaults()) == 0 {
		resp.Services = nil
	}
	return resp
}

// list returns the defaults, and their effect on the services that keep selects.
func list(s *store.Snapshot, keep func(*api.Service, *skepv1.HardenedService) bool) *skepv1.ListDefaultsResponse {
	resp, gets := &skepv1.ListDefaultsResponse{Defaults: swarmpolicy.Read(s).GetDefaults()}, getter(s)
	for service := range s.Services() {
		if h := hardened(s, service, gets(service)); keep(service, h) {
			resp.Services = append(resp.Services, h)
		}
	}
	slices.SortFunc(resp.GetServices(), func(a, b *skepv1.HardenedService) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return resp
}

func hardened(s *store.Snapshot, service *api.Service, gets containeropt.Hardening) *skepv1.HardenedService {
	a := service.GetSpec().GetAnnotations()
	out := &skepv1.HardenedService{Name: a.GetName(), Gets: gets.Values(), Without: containeropt.NoDefaults(a.GetLabels())}
	for t := range s.TasksByService(service.GetId()) {
		if !orch.Runs(t, s.Node(t.GetNodeId())) {
			continue
		}
		out.Running++
		if !containeropt.HardeningOf(t).Covers(gets) {
			out.Behind++
		}
	}
	return out
}

// Notes returns notes for `skep explain` on the defaults that apply to a service, and on how many
// of its tasks predate them.
func Notes(s *store.Snapshot, service *api.Service) []string {
	h := hardened(s, service, getter(s)(service))
	var notes []string
	if len(h.GetGets()) > 0 {
		notes = append(notes, fmt.Sprintf("its containers get by default: %s (see `skep defaults ls`)", strings.Join(h.GetGets(), ", ")))
	}
	if h.GetBehind() > 0 {
		notes = append(notes, fmt.Sprintf("%d of %d tasks started before that; they get it with `skep restart %s`",
			h.GetBehind(), h.GetRunning(), h.GetName()))
	}
	return notes
}
