package client

import (
	"context"
	"io"
	"time"
)

// ImportAction is a step in moving a volume between Docker Engine and a Skep node on the same host.
type ImportAction string

// The values of ImportAction. Each can be repeated. None deletes or changes a file of Docker.
const (
	// ImportInspect only describes the volumes. It needs just one of the two.
	ImportInspect ImportAction = "inspect"
	// ImportCopy updates a hidden copy of Docker's volume, which may be in use.
	ImportCopy ImportAction = "copy"
	// ImportInstall does that too, and makes the copy a volume of the node. Nothing may write to Docker's volume.
	ImportInstall ImportAction = "install"
	// ImportCancel deletes the hidden copy.
	ImportCancel ImportAction = "cancel"
	// ImportCopyBack updates a copy of the node's volume, which may be in use, beside Docker's.
	ImportCopyBack ImportAction = "copy-back"
	// ImportReturn does that too, and puts the copy in the place of Docker's data, which is kept. No container may run on
	// either volume. Like ImportCopyBack, it does nothing unless the node's volume is Mounted.
	ImportReturn ImportAction = "return"
)

// VolumeImport is a request for an ImportAction.
type VolumeImport struct {
	Action ImportAction `json:"action"`
	// Volume is the name of the volume on the Skep node.
	Volume string `json:"volume,omitempty"`
	// DockerRoot is Docker's data root, and DockerVolume the name of the volume there.
	DockerRoot   string `json:"docker_root,omitempty"`
	DockerVolume string `json:"docker_volume,omitempty"`
	// DockerContainer is the full ID of any container of that Docker Engine. It proves that the node sees the same data root.
	DockerContainer string `json:"docker_container,omitempty"`
	// Labels are those of the installed volume.
	Labels map[string]string `json:"labels,omitempty"`
	// Replace lets ImportInstall delete a volume that is Mounted. One that is not is always replaced.
	Replace bool `json:"replace,omitempty"`
}

// VolumeImportResult is the result of an ImportAction. Sizes are in bytes.
type VolumeImportResult struct {
	// Mounted is set if the node has the volume, and a container may have mounted it since it was installed or returned.
	Mounted bool `json:"mounted"`
	// Files, which does not count directories, and Size describe Docker's volume. Staged is the size of the hidden copy, and
	// Free the space that is left for it. Only ImportInspect sets them.
	Files  int64 `json:"files"`
	Size   int64 `json:"size"`
	Staged int64 `json:"staged"`
	Free   int64 `json:"free"`
	// Changed is the last change of a file or directory in Docker's volume. Only ImportInspect sets it.
	Changed time.Time `json:"changed,omitzero"`
	// Obstacle is why ImportInstall could not replace the node's volume even with Replace. Only ImportInspect sets it.
	Obstacle string `json:"obstacle,omitempty"`
	// Kept is the directory in which ImportReturn has kept Docker's former data.
	Kept string `json:"kept,omitempty"`
}

// ImportVolume takes a step in moving a volume between Docker Engine and the node. It fails with status 400 if the node
// cannot see Docker's data root. A step can take as long as copying the volume does.
func (c *Client) ImportVolume(ctx context.Context, req VolumeImport) (*VolumeImportResult, error) {
	return call[VolumeImportResult](ctx, c, post("/imports/volumes", nil, req))
}

// VolumeArchiveRoot is the only top-level entry in the archive of an imported volume: the directory with its data.
const VolumeArchiveRoot = "_data"

// VolumeArchive describes the volume that ImportVolumeArchive creates. The fields are those of VolumeImport.
type VolumeArchive struct {
	Volume  string
	Labels  map[string]string
	Replace bool
}

// ImportVolumeArchive is ImportInstall for a Docker Engine on another host. It reads the data from an uncompressed tar
// archive of VolumeArchiveRoot. The node's volume stays as it is if the archive is truncated, or reading it fails.
func (c *Client) ImportVolumeArchive(ctx context.Context, req VolumeArchive, archive io.Reader) (*VolumeImportResult, error) {
	query := params(map[string]any{"volume": req.Volume, "replace": req.Replace})
	for key, value := range req.Labels {
		query.Add("label", key+"="+value)
	}
	return call[VolumeImportResult](ctx, c, post("/imports/volumes/archive", query, archive))
}
