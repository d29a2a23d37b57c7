package skepapi

import (
	"errors"
	"io"
	"net/http"
	"reflect"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) volumeBackupEndpoints() []Endpoint {
	client := skepv1.NewVolumeBackupsClient
	dump := Endpoint{
		Pattern: "POST /skep/v1/volumes/dump", Role: users.Operator, Scope: httpapi.Filtered, Produces: "application/octet-stream",
		Summary: "read the dump of service", Request: reflect.TypeFor[skepv1.BackupSelector](),
		Doc: "Returns the dump that a backup holds. If reading it fails partway, the connection is aborted.",
	}
	dump.Handler = func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.BackupSelector)
		if err := dump.readBody(w, r, req); err != nil {
			return err
		}
		authz.SetObject(r.Context(), req.GetName())
		return a.sendDump(w, r, req)
	}
	return []Endpoint{
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/targets", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered,
			Doc: "Lists the backup targets. Only admins see more than their names.",
		}, client, skepv1.VolumeBackupsClient.ListBackupTargets, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/targets", Role: users.Admin, Timeout: nodeTimeout,
			Summary: "added backup target", Doc: "Checks a backup target from the nodes, and stores it.",
		}, client, skepv1.VolumeBackupsClient.AddBackupTarget, func(r *http.Request, req *skepv1.AddBackupTargetRequest) {
			authz.SetObject(r.Context(), req.GetTarget().GetName())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/targets/move", Role: users.Admin, Timeout: nodeTimeout,
			Summary: "moved backup target", Doc: "Gives a backup target another location and recovery key. Its backups are not copied.",
		}, client, skepv1.VolumeBackupsClient.MoveBackupTarget, func(r *http.Request, req *skepv1.AddBackupTargetRequest) {
			authz.SetObject(r.Context(), req.GetTarget().GetName())
		}),
		forward(a, Endpoint{
			Pattern: "DELETE /skep/v1/volumes/targets/{name}", Role: users.Admin,
			Summary: "removed backup target", Doc: "Removes a backup target that no service uses. Its backups stay.",
		}, client, skepv1.VolumeBackupsClient.RemoveBackupTarget, func(r *http.Request, req *skepv1.RemoveBackupTargetRequest) {
			req.Name = r.PathValue("name")
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/places", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Doc:   "Lists the volumes and directories in which services keep data, and whether backups have them.",
			Query: []Param{{"measure", Boolean, "Have the nodes measure those that are covered."}},
		}, client, skepv1.VolumeBackupsClient.ListPlaces, func(r *http.Request, req *skepv1.ListPlacesRequest) {
			req.Measure = httpapi.Bool(r, "measure")
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/backup", Role: users.Viewer, Scope: httpapi.Filtered,
			Doc: "Lists the last backups and restore tests of each slot.",
		}, client, skepv1.VolumeBackupsClient.ListBackupStatus, nil),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/backup", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "requested a backup or test of volume", Doc: "Asks for a backup or a restore test.",
		}, client, skepv1.VolumeBackupsClient.RequestBackup, func(r *http.Request, req *skepv1.RequestBackupRequest) {
			authz.SetObject(r.Context(), req.GetName())
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/backup/cancel", Role: users.Operator, Scope: httpapi.Filtered,
			Summary: "canceled a backup or test of volume", Doc: "Ends a backup or a restore test that is in progress or was requested.",
		}, client, skepv1.VolumeBackupsClient.CancelBackup, func(r *http.Request, req *skepv1.CancelBackupRequest) {
			authz.SetObject(r.Context(), req.GetName())
		}),
		forward(a, Endpoint{
			Pattern: "GET /skep/v1/volumes/backups", Role: users.Viewer, Auditors: true, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Doc: "Reads the list of a slot's backups from its repository.",
			Query: []Param{
				{"name", String, "A volume, SERVICE or SERVICE.SLOT. Required."},
				{"target", String, "The backup target, if it is not the slot's own or the only one."},
			},
		}, client, skepv1.VolumeBackupsClient.ListVolumeBackups, func(r *http.Request, req *skepv1.BackupSelector) {
			req.Name, req.Target = r.URL.Query().Get("name"), r.URL.Query().Get("target")
		}),
		forward(a, Endpoint{
			Pattern: "POST /skep/v1/volumes/restore", Role: users.Operator, Scope: httpapi.Filtered, Timeout: nodeTimeout,
			Summary: "restored volume", Doc: "Starts to restore a backup.",
		}, client, skepv1.VolumeBackupsClient.RestoreVolume, func(r *http.Request, req *skepv1.RestoreVolumeRequest) {
			authz.SetObject(r.Context(), req.GetBackup().GetName())
		}),
		dump,
	}
}

func (a *API) sendDump(w http.ResponseWriter, r *http.Request, req *skepv1.BackupSelector) error {
	leader, err := a.Manager.Conn()
	if err != nil {
		return err
	}
	stream, err := skepv1.NewVolumeBackupsClient(leader).ReadDump(r.Context(), req)
	for begun := false; ; begun = true {
		var part *skepv1.DumpPart
		if err == nil {
			part, err = stream.Recv()
		}
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && begun:
			panic(http.ErrAbortHandler) // or the client would take a part for the whole
		case err != nil:
			return err
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		_, err = w.Write(part.GetData())
	}
}
