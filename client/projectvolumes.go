package client

import (
	"context"
	"net/url"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListProjectVolumes returns the digests of the files with which the project volumes of a stack were filled.
func (c *Client) ListProjectVolumes(ctx context.Context, stack string) (*skepv1.ProjectVolumeList, error) {
	return call[skepv1.ProjectVolumeList](ctx, c, get("/project-volumes/"+url.PathEscape(stack), nil))
}

// SetProjectVolumes stores those digests.
func (c *Client) SetProjectVolumes(ctx context.Context, list *skepv1.ProjectVolumeList) (*skepv1.SetProjectVolumesResponse, error) {
	return call[skepv1.SetProjectVolumesResponse](ctx, c, post("/project-volumes/"+url.PathEscape(list.GetStack()), nil, list))
}

// ListingOptions limit what [Client.ListVolumeFiles] returns.
type ListingOptions struct {
	// Exclude are the files and directories to omit, relative to the listed path.
	Exclude []string `json:"exclude,omitempty"`
	// RootOnly omits all files, and describes only the listed path.
	RootOnly bool `json:"root_only,omitempty"`
}

// ListVolumeFiles returns the names and digests of the first files at a path in a volume.
func (c *Client) ListVolumeFiles(ctx context.Context, p VolumePath, options ListingOptions) (*skepv1.VolumeListing, error) {
	return call[skepv1.VolumeListing](ctx, c, post("/volumes/listing", p.query(), options))
}
