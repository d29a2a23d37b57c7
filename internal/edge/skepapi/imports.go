package skepapi

import (
	"context"
	"io"
	"net/http"
	"reflect"
	"strings"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// Importer moves volumes between Docker Engine and this node.
type Importer interface {
	// ImportVolume does what client.ImportAction describes.
	ImportVolume(ctx context.Context, req *client.VolumeImport) (*client.VolumeImportResult, error)
	// ImportVolumeArchive does what the method of client.Client describes.
	ImportVolumeArchive(ctx context.Context, req client.VolumeArchive, from io.Reader) error
}

func (a *API) importEndpoints() []Endpoint {
	return []Endpoint{handle(Endpoint{
		Pattern: "POST /skep/v1/imports/volumes", Role: users.Admin, AnyNode: true, Summary: "took a step in the import of volume",
		Doc: "Takes a step in moving a volume between this node and a Docker Engine on the same host.",
	}, func(r *http.Request, req *client.VolumeImport) (*client.VolumeImportResult, error) {
		authz.SetObject(r.Context(), req.Volume)
		change := string(req.Action) + ", with volume " + req.DockerVolume + " in " + req.DockerRoot
		if req.Replace {
			change += ", replacing"
		}
		authz.SetChange(r.Context(), change)
		if a.Importer == nil {
			return nil, model.Errorf(model.Unimplemented, "this node cannot import volumes")
		}
		return a.Importer.ImportVolume(r.Context(), req)
	}), {
		Pattern: "POST /skep/v1/imports/volumes/archive", Role: users.Admin, AnyNode: true, Summary: "imported volume",
		Query: []Param{
			{"volume", String, "The name of the volume on this node. Required."},
			{"label", List, "A label of the volume, as KEY=VALUE."},
			{"replace", Boolean, "Replace a volume that a container may have mounted."},
		},
		Consumes: "application/octet-stream", Response: reflect.TypeFor[client.VolumeImportResult](), Handler: a.importVolumeArchive,
		Doc: "Makes a volume of a tar archive of the directory `_data`. A truncated archive changes nothing.",
	}}
}

func (a *API) importVolumeArchive(w http.ResponseWriter, r *http.Request) (err error) {
	req := client.VolumeArchive{Volume: r.URL.Query().Get("volume"), Labels: map[string]string{}}
	authz.SetObject(r.Context(), req.Volume)
	req.Replace, err = httpapi.StrictBool(r, "replace")
	if err != nil {
		return err
	}
	if req.Replace {
		authz.SetChange(r.Context(), "replacing")
	}
	for _, label := range r.URL.Query()["label"] {
		key, value, _ := strings.Cut(label, "=")
		req.Labels[key] = value
	}
	if a.Importer == nil {
		return model.Errorf(model.Unimplemented, "this node cannot import volumes")
	}
	if err := a.Importer.ImportVolumeArchive(r.Context(), req, r.Body); err != nil {
		return err
	}
	return writeBody(w, new(client.VolumeImportResult))
}
