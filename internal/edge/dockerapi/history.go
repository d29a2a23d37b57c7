package dockerapi

import (
	"context"
	"net/http"
	"strconv"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// routeHistory adds the endpoints for revision history, rollback, and pausing and resuming updates.
func (a *API) routeHistory() {
	a.handle("GET", "/skep/v1/services/{id}/history", func(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
		service, err := findService(ctx, c, r.PathValue("id"), false)
		if err != nil {
			return err
		}
		req := &skepv1.ListRevisionsRequest{ServiceId: service.GetId()}
		if err := readNumbers(r, map[string]*uint64{"from": &req.From, "to": &req.To}); err != nil {
			return err
		}
		return answer(w, r, a.manager.History, func(ctx context.Context, c skepv1.HistoryClient) (proto.Message, error) {
			return c.ListRevisions(ctx, req)
		})
	})
	a.handle("POST", "/skep/v1/services/{id}/return", a.returnTo)
	a.handle("POST", "/skep/v1/services/{id}/pause", a.setPaused(true))
	a.handle("POST", "/skep/v1/services/{id}/resume", a.setPaused(false))
	a.router.Handle("GET", "/skep/v1/stacks/{name}/history", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.History, func(ctx context.Context, c skepv1.HistoryClient) (proto.Message, error) {
			return c.ListStackRevisions(ctx, &skepv1.ListStackRevisionsRequest{Stack: r.PathValue("name")})
		})
	})
	a.handle("POST", "/skep/v1/stacks/{name}/return", a.returnStackTo)
}

// readNumbers reads parameters of the query that are numbers, if they are there.
func readNumbers(r *http.Request, values map[string]*uint64) (err error) {
	for name, value := range values {
		if text := r.URL.Query().Get(name); text != "" {
			if *value, err = strconv.ParseUint(text, 10, 64); err != nil {
				return model.Errorf(model.Invalid, "%s must be a number, not %q", name, text)
			}
		}
	}
	return nil
}

// setPaused returns a handler that pauses or resumes a service's update.
func (a *API) setPaused(paused bool) onLeader {
	return func(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
		service, err := findService(ctx, c, r.PathValue("id"), false)
		if err != nil {
			return err
		}
		setObject(r, service.GetSpec().GetAnnotations().GetName())
		return answer(w, r, a.manager.History, func(ctx context.Context, c skepv1.HistoryClient) (proto.Message, error) {
			return c.SetPaused(ctx, &skepv1.SetPausedRequest{ServiceId: service.GetId(), Paused: paused})
		})
	}
}

// returnStackTo rolls a stack back to a revision, if its plan passes and its images exist.
func (a *API) returnStackTo(_ context.Context, control api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	req := &skepv1.ReturnStackToRequest{Stack: r.PathValue("name"), PlanId: r.URL.Query().Get("plan"), DryRun: true}
	if err := readNumbers(r, map[string]*uint64{"revision": &req.Number}); err != nil {
		return err
	}
	dryRun := r.URL.Query().Get("dry-run") == "true"
	return answer(w, r, a.manager.History, func(ctx context.Context, c skepv1.HistoryClient) (proto.Message, error) {
		resp, err := c.ReturnStackTo(ctx, req)
		if err != nil {
			return nil, err
		}
		if a.checkPlanImages(ctx, control, resp.GetPlan(), !dryRun); dryRun {
			return resp, nil
		}
		if err := planRefusal(resp.GetPlan()); err != nil {
			return nil, err
		}
		req.Number, req.DryRun = resp.GetNumber(), false
		return c.ReturnStackTo(ctx, req)
	})
}

// returnTo rolls a service back to a revision, if its images exist.
func (a *API) returnTo(ctx context.Context, control api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	service, err := findService(ctx, control, r.PathValue("id"), false)
	if err != nil {
		return err
	}
	setObject(r, service.GetSpec().GetAnnotations().GetName())
	req := &skepv1.ReturnToRequest{ServiceId: service.GetId(), DryRun: true}
	if err := readNumbers(r, map[string]*uint64{"revision": &req.Number, "version": &req.ServiceVersion}); err != nil {
		return err
	}
	dryRun := r.URL.Query().Get("dry-run") == "true"
	return answer(w, r, a.manager.History, func(ctx context.Context, c skepv1.HistoryClient) (proto.Message, error) {
		resp, err := c.ReturnTo(ctx, req)
		if err != nil {
			return nil, err
		}
		refused := planRefusal(resp.GetPlan()) != nil // the rollback itself returns that error, with its status
		if a.checkPlanImages(ctx, control, resp.GetPlan(), !dryRun); dryRun {
			return resp, nil
		}
		if err := planRefusal(resp.GetPlan()); err != nil && !refused {
			return nil, err
		}
		req.Number, req.DryRun = resp.GetNumber(), false
		return c.ReturnTo(ctx, req)
	})
}
