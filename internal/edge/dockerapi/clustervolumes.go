package dockerapi

import (
	"context"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// The routes of volumes serve this node's volumes, and on a manager also the cluster volumes. They read this manager's
// copy of the state, so that local volumes do not depend on a leader.

const (
	// clusterVolumesSince is the minor version of the API that introduced cluster volumes.
	clusterVolumesSince = 42
	// settleTimeout is how long a response waits for this manager's state to show a write, or the end of a removal.
	settleTimeout = 5 * time.Second
)

func (a *API) clusterVolumeRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "PUT /volumes/{name...}", Role: users.Admin, Summary: "updated volume", Handler: a.onLeader(a.updateClusterVolume)},
	}
}

// withClusterVolumes extends a node's handler of a route to cluster volumes.
func (a *API) withClusterVolumes(route httpapi.Route) httpapi.Handler {
	h := route.Handler
	switch route.Pattern {
	case "GET /volumes":
		return func(w http.ResponseWriter, r *http.Request) error {
			return h(w, local.WithVolumes(r, a.clusterVolumes(r)))
		}
	case "GET /volumes/{name...}":
		return func(w http.ResponseWriter, r *http.Request) error {
			if v := a.findClusterVolume(r); v != nil {
				return httpapi.WriteJSON(w, http.StatusOK, shownVolume(r, v))
			}
			return h(w, r)
		}
	case "POST /volumes/create":
		return func(w http.ResponseWriter, r *http.Request) error {
			var req volume.CreateRequest
			if err := httpapi.PeekJSON(r, &req); err != nil || req.ClusterVolumeSpec == nil {
				return h(w, r)
			}
			return a.onLeader(a.createClusterVolume)(w, r)
		}
	case "DELETE /volumes/{name...}":
		return func(w http.ResponseWriter, r *http.Request) error {
			if a.findClusterVolume(r) == nil {
				return h(w, r)
			}
			return a.onLeader(a.removeClusterVolume)(w, r)
		}
	}
	return h
}

// clusterVolumes returns the cluster volumes that the caller sees. A node that is not a manager has none.
func (a *API) clusterVolumes(r *http.Request) []volume.Volume {
	s, err := cluster.View(r.Context(), a.manager)
	if err != nil || httpapi.RequestVersion(r).Before(clusterVolumesSince) {
		return nil
	}
	var list []volume.Volume
	for v := range clustervol.All(s) {
		list = append(list, shownVolume(r, v))
	}
	return list
}

// findClusterVolume returns the cluster volume that a request names, or nil. As in Docker, a volume of this node hides
// one with the same name, which remains reachable by its ID.
func (a *API) findClusterVolume(r *http.Request) *api.Volume {
	s, err := cluster.View(r.Context(), a.manager)
	if err != nil || httpapi.RequestVersion(r).Before(clusterVolumesSince) {
		return nil
	}
	v := clustervol.Find(s, r.PathValue("name"))
	if v == nil || a.local.HasVolume(r.Context(), r.PathValue("name")) {
		return nil
	}
	return v
}

// shownVolume converts a volume for the caller. Options and contexts can hold credentials, so only admins see them.
func shownVolume(r *http.Request, v *api.Volume) volume.Volume {
	out := convert.DockerVolume(v)
	if authz.CallerOf(r.Context()).Role == users.Admin {
		return out
	}
	c := out.ClusterVolume
	out.Options = nil
	if c.Info != nil {
		c.Info.VolumeContext = nil
	}
	if fs := c.Spec.AccessMode.MountVolume; fs != nil {
		fs.MountFlags = nil
	}
	for _, st := range c.PublishStatus {
		st.PublishContext = nil
	}
	return out
}

func (a *API) createClusterVolume(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var req volume.CreateRequest
	if err := httpapi.ReadJSON(w, r, &req); err != nil {
		return err
	}
	authz.SetObject(r.Context(), req.Name)
	spec, err := convert.StoreVolumeSpec(req)
	if err != nil {
		return err
	}
	if a.local.HasVolume(ctx, req.Name) {
		return model.Errorf(model.Exists, "this node has a volume %s, which would hide the cluster volume: remove it, or choose another name",
			req.Name)
	}
	resp, err := c.CreateVolume(ctx, &api.CreateVolumeRequest{Spec: spec})
	if err != nil {
		return err
	}
	a.settle(ctx, resp.GetVolume().GetId(), func(v *api.Volume) bool { return v != nil })
	return httpapi.WriteJSON(w, http.StatusCreated, shownVolume(r, resp.GetVolume()))
}

func (a *API) updateClusterVolume(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var req struct{ Spec *volume.ClusterVolumeSpec }
	if err := httpapi.ReadJSON(w, r, &req); err != nil {
		return err
	}
	version, err := versionQuery(r, "volume")
	if err != nil {
		return err
	}
	s, err := cluster.View(ctx, a.manager)
	if err != nil {
		return err
	}
	v := clustervol.Find(s, r.PathValue("name"))
	switch {
	case v == nil:
		return model.NotFoundError("cluster volume", r.PathValue("name"))
	case req.Spec == nil:
		return model.Invalidf("volume %s: the update has no Spec", model.NameOf(v))
	}
	authz.SetObject(r.Context(), model.NameOf(v))
	spec, err := convert.StoreVolumeSpec(volume.CreateRequest{ClusterVolumeSpec: req.Spec})
	if err != nil {
		return err
	}
	resp, err := c.UpdateVolume(ctx, &api.UpdateVolumeRequest{VolumeId: v.GetId(), VolumeVersion: version, Spec: spec})
	if err != nil {
		return err
	}
	a.settle(ctx, v.GetId(), func(now *api.Volume) bool {
		return now.GetMeta().GetVersion().GetIndex() >= resp.GetVolume().GetMeta().GetVersion().GetIndex()
	})
	return nil
}

func (a *API) removeClusterVolume(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	v := a.findClusterVolume(r)
	if v == nil {
		return model.NotFoundError("volume", r.PathValue("name"))
	}
	authz.SetObject(r.Context(), model.NameOf(v))
	if _, err := c.RemoveVolume(ctx, &api.RemoveVolumeRequest{VolumeId: v.GetId(), Force: httpapi.Bool(r, "force")}); err != nil {
		return err
	}
	a.settle(ctx, v.GetId(), func(v *api.Volume) bool { return v == nil })
	return httpapi.Empty(w, http.StatusNoContent)
}

// settle waits briefly until this manager's record of a volume, nil for none, satisfies done. The client's next request
// then sees the effect of this one.
func (a *API) settle(ctx context.Context, id string, done func(*api.Volume) bool) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	cursor, err := a.manager.Follow()
	for err == nil && !done(clustervol.Get(cursor.Snapshot(), id)) {
		_, _, err = cursor.Next(ctx)
	}
}
