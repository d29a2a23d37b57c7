package skepapi

import (
	"net/http"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// nodeTimeout bounds the requests for which nodes measure volumes or open repositories.
const nodeTimeout = 3 * time.Minute

func (a *API) transferEndpoints() []Endpoint {
	client := skepv1.NewTransfersClient
	auditVolume := func(r *http.Request, req *skepv1.VolumeSelector) { authz.SetObject(r.Context(), req.GetName()) }
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/nodes", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Doc: "Asks every node for its named volumes, their sizes and their users.",
		}, client, skepv1.TransfersClient.ListNodeVolumes, nil),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/transfers", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the moves, restores and reverts that are in progress or ended recently.",
		}, client, skepv1.TransfersClient.ListTransfers, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/move", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "moved volume", Doc: "Starts to move a volume to another node.",
		}, client, skepv1.TransfersClient.MoveVolume, func(r *http.Request, req *skepv1.MoveVolumeRequest) {
			authz.SetObject(r.Context(), req.GetName())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/revert", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "reverted volume", Doc: "Starts to go back to the copy that the last move or restore replaced.",
		}, client, skepv1.TransfersClient.RevertVolume, auditVolume),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/failover", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "failed over volume", Doc: "Starts to replace the volumes of a lost node with their standby copy.",
		}, client, skepv1.TransfersClient.FailOverVolume, func(r *http.Request, req *skepv1.FailOverVolumeRequest) {
			authz.SetObject(r.Context(), req.GetName())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/standby/recover", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "recovered the standby copy of volume", Doc: "Starts to replace volumes with a standby copy that was kept.",
		}, client, skepv1.TransfersClient.RecoverStandby, auditKept),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/standby/remove", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "removed the standby copy of volume", Doc: "Deletes a standby copy that was kept.",
		}, client, skepv1.TransfersClient.RemoveStandby, auditKept),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/cancel", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "canceled the transfer of volume", Doc: "Cancels a move, restore or revert that has not completed.",
		}, client, skepv1.TransfersClient.CancelTransfer, auditVolume),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/remove", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "removed volume", Doc: "Deletes a local volume on all nodes, and keeps its backups.",
		}, client, skepv1.TransfersClient.RemoveVolume, func(r *http.Request, req *skepv1.RemoveVolumeRequest) {
			authz.SetObject(r.Context(), req.GetName())
		}),
	}
}

func auditKept(r *http.Request, req *skepv1.KeptStandbySelector) {
	authz.SetObject(r.Context(), req.GetName())
}
