package client

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
)

// ListVolumes returns which node holds the volumes of each slot of a service, or of all services if service is empty.
func (c *Client) ListVolumes(ctx context.Context, service string) (*skepv1.SlotVolumesResponse, error) {
	return call[skepv1.SlotVolumesResponse](ctx, c, get("/volumes", params(map[string]any{"service": service})))
}

// VolumeProtection returns whether services without the label skep.stay wait for their data.
func (c *Client) VolumeProtection(ctx context.Context) (*skepv1.VolumeProtection, error) {
	return call[skepv1.VolumeProtection](ctx, c, get("/volumes/protection", nil))
}

// SetVolumeProtection sets whether services without the label skep.stay wait for their data.
func (c *Client) SetVolumeProtection(ctx context.Context, req *skepv1.SetVolumeProtectionRequest) (*skepv1.VolumeProtection, error) {
	return call[skepv1.VolumeProtection](ctx, c, post("/volumes/protection", nil, req))
}

// AssignVolumes makes a slot use the volumes on a node.
func (c *Client) AssignVolumes(ctx context.Context, req *skepv1.AssignVolumesRequest) (*skepv1.SlotVolumesResponse, error) {
	return call[skepv1.SlotVolumesResponse](ctx, c, post("/volumes/assign", nil, req))
}

// ReleaseVolumes lets slots start on any node, without their data.
func (c *Client) ReleaseVolumes(ctx context.Context, req *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	return call[skepv1.SlotVolumesResponse](ctx, c, post("/volumes/release", nil, req))
}

// DismissVolumes forgets the copies that slots have left on other nodes.
func (c *Client) DismissVolumes(ctx context.Context, req *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
	return call[skepv1.SlotVolumesResponse](ctx, c, post("/volumes/dismiss", nil, req))
}

// FindHostPaths asks the nodes which of some paths they have. The user must be allowed to bind-mount them.
func (c *Client) FindHostPaths(ctx context.Context, req *skepv1.FindHostPathsRequest) (*skepv1.FindHostPathsResponse, error) {
	return call[skepv1.FindHostPathsResponse](ctx, c, post("/host-paths/find", nil, req))
}
