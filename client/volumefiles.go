package client

import (
	"context"
	"io"
	"io/fs"
	"net/url"
)

// VolumePath names a file or directory in a local volume.
type VolumePath struct {
	Volume string
	// Node is the name or ID of the node whose copy is meant. Empty means the volume's home.
	Node string
	// Path is relative to the root of the volume. If it ends in a slash or a dot, a last symbolic link is followed.
	Path string
}

func (p VolumePath) query() url.Values {
	return params(map[string]any{"volume": p.Volume, "node": p.Node, "path": p.Path})
}

// VolumeFile describes a file or directory in a volume.
type VolumeFile struct {
	// Node is the name of the node that has it.
	Node string      `json:"node"`
	Size int64       `json:"size"`
	Mode fs.FileMode `json:"mode"`
	// Missing is set if the volume has nothing at the path.
	Missing bool `json:"missing"`
}

// StatVolumeFile describes what is at a path in a volume.
func (c *Client) StatVolumeFile(ctx context.Context, p VolumePath) (*VolumeFile, error) {
	return call[VolumeFile](ctx, c, get("/volumes/stat", p.query()))
}

// ReadVolumeFiles returns a tar archive of a file or directory in a volume. Its names begin with the last element of the
// path, which is "." for the root. One that is cut short ends with an error. The caller closes it.
func (c *Client) ReadVolumeFiles(ctx context.Context, p VolumePath) (io.ReadCloser, error) {
	return c.open(ctx, get("/volumes/archive", p.query()))
}

// WriteVolumeFiles unpacks a tar archive into a directory of a volume, and describes that directory. The files get its
// owner, unless keepOwners is set.
func (c *Client) WriteVolumeFiles(ctx context.Context, dir VolumePath, archive io.Reader, keepOwners bool) (*VolumeFile, error) {
	query := dir.query()
	if keepOwners {
		query.Set("keep_owners", "true")
	}
	return call[VolumeFile](ctx, c, post("/volumes/archive", query, archive))
}
