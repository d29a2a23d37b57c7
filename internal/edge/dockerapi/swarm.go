package dockerapi

import (
	"context"
	"net/http"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/redact"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) swarmRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "POST /swarm/init", Role: users.Admin, Summary: "created the swarm", Handler: a.initSwarm},
		{Pattern: "POST /swarm/join", Role: users.Admin, Summary: "joined the swarm", Handler: a.joinSwarm},
		{Pattern: "POST /swarm/leave", Role: users.Admin, Summary: "left the swarm", Handler: a.leaveSwarm},
		{Pattern: "POST /swarm/unlock", Role: users.Admin, Summary: "unlocked a manager", Handler: a.unlockSwarm},
		{Pattern: "GET /swarm/unlockkey", Role: users.Admin, Summary: "read the unlock key", Handler: a.unlockKey},
		{Pattern: "GET /swarm", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered, Handler: a.onLeader(getSwarm)},
		{Pattern: "POST /swarm/update", Role: users.Admin, Summary: "updated the swarm", Handler: a.onLeader(updateSwarm)},
	}
}

func (a *API) initSwarm(w http.ResponseWriter, r *http.Request) error {
	var req swarm.InitRequest
	if err := httpapi.ReadJSON(w, r, &req); err != nil {
		return err
	}
	if v := httpapi.RequestVersion(r); v.Before(39) {
		req.DefaultAddrPool, req.SubnetSize = nil, 0
	} else if v.Before(40) {
		req.DataPathPort = 0
	}
	id, err := a.swarm.Init(r.Context(), req)
	if err != nil {
		return err
	}
	a.history.restart(a.follow)
	return httpapi.WriteJSON(w, http.StatusOK, id)
}

func (a *API) joinSwarm(w http.ResponseWriter, r *http.Request) error {
	var req swarm.JoinRequest
	if err := httpapi.ReadJSON(w, r, &req); err != nil {
		return err
	}
	req.JoinToken = httpapi.TrimPasted(req.JoinToken)
	for i, addr := range req.RemoteAddrs {
		req.RemoteAddrs[i] = httpapi.TrimPasted(addr)
	}
	if err := a.swarm.Join(r.Context(), req, r.Header.Get(nodespec.StayUnreachableHeader) != ""); err != nil {
		return err
	}
	a.history.restart(a.follow)
	return nil
}

func (a *API) leaveSwarm(_ http.ResponseWriter, r *http.Request) error {
	return a.swarm.Leave(r.Context(), httpapi.Bool(r, "force"))
}

func (a *API) unlockSwarm(w http.ResponseWriter, r *http.Request) error {
	var req swarm.UnlockRequest
	if err := httpapi.ReadJSON(w, r, &req); err != nil {
		return err
	}
	req.UnlockKey = httpapi.TrimPasted(req.UnlockKey)
	err := a.swarm.Unlock(r.Context(), req)
	if model.KindOf(err) == model.Denied {
		return httpapi.Errorf(http.StatusUnauthorized, "%s", err)
	}
	if err == nil {
		a.history.restart(a.follow)
	}
	return err
}

func (a *API) unlockKey(w http.ResponseWriter, r *http.Request) error {
	if _, err := cluster.Control(a.manager); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), cluster.RequestTimeout)
	defer cancel()
	key, err := a.swarm.UnlockKey(ctx)
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, swarm.UnlockKeyResponse{UnlockKey: key})
}

// hiddenToken replaces join tokens for non-admins. `docker swarm join-token` reads the swarm object, which operators
// and viewers may see, and prints the token field as is.
const hiddenToken = "(permission denied: join tokens need the role admin: ask an admin)"

func getSwarm(ctx context.Context, c api.ControlClient, w http.ResponseWriter, _ *http.Request) error {
	cluster, err := cluster.Object(ctx, c)
	if err != nil {
		return err
	}
	out := convert.DockerSwarm(cluster)
	if authz.CallerOf(ctx).Role < users.Admin { // a token allows adding a node, which then receives secrets
		out.JoinTokens = swarm.JoinTokens{Worker: hiddenToken, Manager: hiddenToken}
	}
	return httpapi.WriteJSON(w, http.StatusOK, out)
}

func updateSwarm(ctx context.Context, c api.ControlClient, w http.ResponseWriter, r *http.Request) error {
	var spec swarm.Spec
	if err := httpapi.ReadJSON(w, r, &spec); err != nil {
		return err
	}
	version, err := versionQuery(r, "swarm")
	if err != nil {
		return err
	}
	rotation := new(api.KeyRotation)
	for key, flag := range map[string]*bool{
		"rotateWorkerToken": &rotation.WorkerJoinToken, "rotateManagerToken": &rotation.ManagerJoinToken,
		"rotateManagerUnlockKey": &rotation.ManagerUnlockKey,
	} {
		*flag, err = httpapi.StrictBool(r, key)
		if err != nil {
			return err
		}
	}
	stored, err := convert.StoreClusterSpec(spec)
	if err != nil {
		return err
	}
	cluster, err := cluster.Object(ctx, c)
	if err != nil {
		return err
	}
	auditChange(r, cluster.GetSpec(), stored, rotations(rotation)...)
	_, err = c.UpdateCluster(ctx, &api.UpdateClusterRequest{
		ClusterId: cluster.GetId(), ClusterVersion: version, Spec: stored, Rotation: rotation,
	})
	return err
}

// rotations describes the keys that an update replaces, for the audit log.
func rotations(r *api.KeyRotation) []string {
	if keys := redact.Describe(r); keys != "" {
		return []string{"rotate " + strings.ReplaceAll(strings.ReplaceAll(keys, ": true", ""), ";", ",")}
	}
	return nil
}
