package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// NodeDisk describes the file system of a node's data root. Sizes are in bytes.
type NodeDisk struct {
	NodeID   string `json:"node_id"`
	Hostname string `json:"hostname"`
	// Error says why the node has not responded. The sizes are zero then.
	Error string `json:"error,omitempty"`

	Size int64 `json:"size"`
	Free int64 `json:"free"`
	// VolumeDiskSize and VolumeDiskFree are set if the directory of the volumes is on another file system.
	VolumeDiskSize int64 `json:"volume_disk_size,omitempty"`
	VolumeDiskFree int64 `json:"volume_disk_free,omitempty"`
	// Images, BuildCache, Volumes and Containers are what these use. Images includes the compressed layers, and
	// Containers includes their logs.
	Images     int64 `json:"images"`
	BuildCache int64 `json:"build_cache"`
	Volumes    int64 `json:"volumes"`
	Containers int64 `json:"containers"`
	// Other is the rest of the data root, such as the swarm's state, its backups, old copies of volumes and damaged files.
	Other int64 `json:"other,omitempty"`
	// Damaged is the size of the damaged files that the node has set aside, which RemoveDamagedFiles removes.
	Damaged int64 `json:"damaged,omitempty"`
	// Reclaimable estimates what PruneDisks would free.
	Reclaimable int64 `json:"reclaimable"`

	// RemovedImages and Freed are set by PruneDisks and RemoveDamagedFiles. Freed is an estimate.
	RemovedImages int   `json:"removed_images"`
	Freed         int64 `json:"freed"`
}

// ListDisks asks nodes, by name or ID, for their disk usage. Without any, it asks all.
func (c *Client) ListDisks(ctx context.Context, nodes []string) ([]NodeDisk, error) {
	return callList[NodeDisk](ctx, c, get("/disks", params(map[string]any{"node": nodes})))
}

// PruneDisks removes the build cache and unneeded images from nodes, or from all without any, and returns their disk usage
// afterwards. It keeps the tagged images that were loaded or built by hand.
func (c *Client) PruneDisks(ctx context.Context, nodes []string) ([]NodeDisk, error) {
	return callList[NodeDisk](ctx, c, post("/disks/prune", params(map[string]any{"node": nodes}), nil))
}

// RemoveDamagedFiles removes the damaged files that one or more named nodes have set aside, and returns their
// disk usage afterwards. These may include the file systems of standalone containers. Raft logs and audit logs are kept.
func (c *Client) RemoveDamagedFiles(ctx context.Context, nodes []string) ([]NodeDisk, error) {
	return callList[NodeDisk](ctx, c, del("/disks/damaged", params(map[string]any{"node": nodes})))
}

// AutoPrune returns whether nodes that are low on space remove unneeded images.
func (c *Client) AutoPrune(ctx context.Context) (*skepv1.AutoPrune, error) {
	return call[skepv1.AutoPrune](ctx, c, get("/disks/auto-prune", nil))
}

// SetAutoPrune sets whether nodes that are low on space remove unneeded images.
func (c *Client) SetAutoPrune(ctx context.Context, req *skepv1.AutoPrune) (*skepv1.AutoPrune, error) {
	return call[skepv1.AutoPrune](ctx, c, post("/disks/auto-prune", nil, req))
}
