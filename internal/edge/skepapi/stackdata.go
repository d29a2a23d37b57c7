package skepapi

import (
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) stackDataEndpoints() []Endpoint {
	backups, transfers := skepv1.NewVolumeBackupsClient, skepv1.NewTransfersClient
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/stack", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc:   "Lists the volumes and directories in which a stack keeps data.",
			Query: []Param{{"name", String, "The stack. Required."}},
		}, backups, skepv1.VolumeBackupsClient.GetStackData, func(r *http.Request, req *skepv1.StackDataRequest) {
			req.Stack = r.URL.Query().Get("name")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/stack/backup", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "requested a backup of stack", Doc: "Asks for a backup of all data of a stack.",
		}, backups, skepv1.VolumeBackupsClient.RequestStackBackup, func(r *http.Request, req *skepv1.RequestStackBackupRequest) {
			authz.SetObject(r.Context(), req.GetStack())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/stack/restore", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "restored the data of stack", Doc: "Starts to restore all data of a stack.",
		}, backups, skepv1.VolumeBackupsClient.RestoreStack, func(r *http.Request, req *skepv1.RestoreStackRequest) {
			authz.SetObject(r.Context(), req.GetStack())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/stack/move", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "moved the data of stack", Doc: "Starts to move all volumes of a stack to a node.",
		}, transfers, skepv1.TransfersClient.MoveStack, func(r *http.Request, req *skepv1.MoveStackRequest) {
			authz.SetObject(r.Context(), req.GetStack())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/stack/revert", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "reverted the data of stack", Doc: "Starts to go back to the copies that the last move or restore of a stack replaced.",
		}, transfers, skepv1.TransfersClient.RevertStack, func(r *http.Request, req *skepv1.RevertStackRequest) {
			authz.SetObject(r.Context(), req.GetStack())
		}),
	}
}
