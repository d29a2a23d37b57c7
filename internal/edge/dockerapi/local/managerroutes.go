package local

import (
	"io"
	"net/http"
	"strings"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// ManagerRoutes returns this node's part of some endpoints below /skep/v1. Only managers reach them, after they have
// authorized the user.
func (a *API) ManagerRoutes() []httpapi.Route {
	return []httpapi.Route{
		{Pattern: "GET /skep/v1/volumes/stat", Role: users.Admin, Handler: a.inVolume(statInVolume)},
		{Pattern: "GET /skep/v1/volumes/archive", Role: users.Admin, Handler: a.inVolume(readVolume)},
		{Pattern: "POST /skep/v1/volumes/archive", Role: users.Admin, Handler: a.inVolume(writeVolume)},
		{Pattern: "GET /skep/v1/disks", Role: users.Admin, Handler: a.describeDisk},
		{Pattern: "POST /skep/v1/disks/prune", Role: users.Admin, Handler: a.pruneDisk},
		{Pattern: "DELETE /skep/v1/disks/damaged", Role: users.Admin, Handler: a.removeDamaged},
	}
}

// volumeHandler serves a request about a path in a volume.
type volumeHandler func(w http.ResponseWriter, r *http.Request, files runtime.VolumeArchives, volume, path string) error

func (a *API) inVolume(h volumeHandler) httpapi.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		files, ok := a.cfg.Engine.(runtime.VolumeArchives)
		if !ok {
			return model.Errorf(model.Unimplemented, "its container runtime cannot copy files")
		}
		volume, path := r.URL.Query().Get("volume"), r.URL.Query().Get("path")
		if err := volumes.CheckName(volume); err != nil {
			return err
		}
		if strings.Trim(path, "/") == "" {
			path = "."
		}
		return h(w, r, files, volume, path)
	}
}

func statInVolume(w http.ResponseWriter, r *http.Request, files runtime.VolumeArchives, volume, path string) error {
	switch st, err := files.StatInVolume(r.Context(), volume, path); {
	case err != nil:
		return err
	case st == nil:
		return httpapi.WriteJSON(w, http.StatusOK, client.VolumeFile{Missing: true})
	default:
		return httpapi.WriteJSON(w, http.StatusOK, client.VolumeFile{Size: st.Size, Mode: st.Mode})
	}
}

func readVolume(w http.ResponseWriter, r *http.Request, files runtime.VolumeArchives, volume, path string) error {
	return httpapi.Download(w, "application/x-tar", func(out io.Writer) error { return files.CopyFromVolume(r.Context(), volume, path, out) })
}

func writeVolume(w http.ResponseWriter, r *http.Request, files runtime.VolumeArchives, volume, dir string) error {
	if err := files.CopyToVolume(r.Context(), volume, dir, r.Body, httpapi.Bool(r, "keep_owners")); err != nil {
		return err
	}
	return statInVolume(w, r, files, volume, dir)
}
