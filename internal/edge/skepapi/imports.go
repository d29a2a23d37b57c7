package skepapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/edge/authz"
)

// Importer moves volumes between Docker Engine and this node, on one host.
type Importer interface {
	// ImportVolume does what client.ImportAction describes.
	ImportVolume(ctx context.Context, req *client.VolumeImport) (*client.VolumeImportResult, error)
}

func (a *API) importEndpoints() []Endpoint {
	return []Endpoint{handle(Endpoint{
		Pattern: "POST /skep/v1/imports/volumes", Role: users.Admin, AnyNode: true, Summary: "took a step in the import of volume",
		Doc: "Takes a step in moving a volume between this node and a Docker Engine on the same host.",
	}, func(r *http.Request, req *client.VolumeImport) (*client.VolumeImportResult, error) {
		authz.SetObject(r, req.Volume)
		change := string(req.Action) + ", with volume " + req.DockerVolume + " in " + req.DockerRoot
		if req.Replace {
			change += ", replacing"
		}
		authz.SetChange(r, change)
		if a.Importer == nil {
			return nil, model.Errorf(model.Unimplemented, "this node cannot import volumes")
		}
		return a.Importer.ImportVolume(r.Context(), req)
	})}
}
