package skepapi

import (
	"io"
	"net/http"
	"reflect"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func volumePathParams() []Param {
	return []Param{
		{"volume", String, "The name of a local volume. Required."},
		{"path", String, "A path in the volume. The default is its root."},
		{"node", String, "The node of the copy. The default is the volume's home."},
	}
}

func (a *API) volumeFileEndpoints() []Endpoint {
	query := volumePathParams()
	return []Endpoint{
		handle(Endpoint{
			Pattern: "GET /skep/v1/volumes/stat", Role: users.Admin, Scope: httpapi.OwnContainers, Query: query,
			Summary: "looked for a file in volume", Doc: "Describes a file or directory in a volume.",
		}, a.statVolumeFile),
		{
			Pattern: "GET /skep/v1/volumes/archive", Role: users.Admin, Scope: httpapi.OwnContainers, Query: query,
			Produces: "application/x-tar", Handler: a.readVolumeFiles, Summary: "copied files from volume",
			Doc: "Returns a file or directory of a volume. If reading it fails partway, the connection is aborted.",
		},
		{
			Pattern: "POST /skep/v1/volumes/archive", Role: users.Admin, Scope: httpapi.OwnContainers,
			Query:    append(slices.Clone(query), Param{"keep_owners", Boolean, "Keep the owners in the archive instead of the directory's."}),
			Consumes: "application/octet-stream", Response: reflect.TypeFor[client.VolumeFile](), Handler: a.writeVolumeFiles,
			Summary: "copied files to volume", Doc: "Unpacks a tar archive into a directory of a volume.",
		},
	}
}

// volumePath returns the path that a request names and the node that has it, if the caller may use it now.
func (a *API) volumePath(r *http.Request) (p client.VolumePath, n *api.Node, _ error) {
	query := r.URL.Query()
	p = client.VolumePath{Volume: query.Get("volume"), Path: query.Get("path")}
	authz.SetObject(r.Context(), p.Volume)
	authz.SetChange(r.Context(), "path "+p.Path)
	if err := volumes.CheckName(p.Volume); err != nil {
		return p, nil, err
	}
	if view := authz.ViewOf(r.Context()); view != nil {
		if err := view.CheckVolumeEntry(p.Volume); err != nil {
			return p, nil, err
		}
	}
	s, err := cluster.View(r.Context(), a.Manager)
	if err != nil {
		return p, nil, err
	}
	for _, t := range transfers.List(s.Whole()) {
		if !transfers.Ended(t) && slices.Contains(transfers.Names(t), p.Volume) {
			return p, nil, model.Errorf(model.Precondition, "the %s is in progress: try again when `skep volume ls` no longer shows it",
				transfers.Title(t))
		}
	}
	if query.Get("node") != "" {
		n, err = volumes.NodeNamed(s, query.Get("node"))
	} else {
		n, err = volumes.NodeWithFiles(s, p.Volume)
	}
	if err == nil {
		authz.SetChange(r.Context(), "path "+p.Path+" on node "+model.NodeName(n))
	}
	return p, n, err
}

func (a *API) statVolumeFile(r *http.Request, _ *noBody) (*client.VolumeFile, error) {
	p, n, err := a.volumePath(r)
	if err != nil {
		return nil, err
	}
	file, err := a.nodeClient(r.Context(), n).StatVolumeFile(r.Context(), p)
	if err != nil {
		return nil, nodeError(n, err)
	}
	file.Node = model.NodeName(n)
	return file, nil
}

func (a *API) readVolumeFiles(w http.ResponseWriter, r *http.Request) error {
	p, n, err := a.volumePath(r)
	if err != nil {
		return err
	}
	archive, err := a.nodeClient(r.Context(), n).ReadVolumeFiles(r.Context(), p)
	if err != nil {
		return nodeError(n, err)
	}
	defer archive.Close() //nolint:errcheck // only read
	return httpapi.Download(w, "application/x-tar", func(out io.Writer) error {
		_, err := io.Copy(out, archive)
		return nodeError(n, err)
	})
}

func (a *API) writeVolumeFiles(w http.ResponseWriter, r *http.Request) error {
	p, n, err := a.volumePath(r)
	if err != nil {
		return err
	}
	keepOwners, err := httpapi.StrictBool(r, "keep_owners")
	if err != nil {
		return err
	}
	dir, err := a.nodeClient(r.Context(), n).WriteVolumeFiles(r.Context(), p, r.Body, keepOwners)
	if err != nil {
		return nodeError(n, err)
	}
	dir.Node = model.NodeName(n)
	return writeBody(w, dir)
}
