package csidriver

import (
	"context"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
)

// NodeInfo returns what the driver reports about its node. The name of the plugin is left empty.
func (d *Driver) NodeInfo(ctx context.Context) (*api.NodeCSIInfo, error) {
	resp, err := d.node.NodeGetInfo(ctx, new(csi.NodeGetInfoRequest))
	if err != nil {
		return nil, failed("NodeGetInfo", err, nil)
	}
	info := &api.NodeCSIInfo{NodeId: resp.GetNodeId(), MaxVolumesPerNode: resp.GetMaxVolumesPerNode()}
	if t := resp.GetAccessibleTopology(); t != nil {
		info.AccessibleTopology = &api.Topology{Segments: t.GetSegments()}
	}
	return info, nil
}

// Paths are where a volume is staged and published, as the driver sees them.
type Paths struct{ Staging, Target string }

// nodeCapabilities returns the optional calls of the driver, and p without the staging path unless the driver stages.
func (d *Driver) nodeCapabilities(ctx context.Context, p Paths) (map[csi.NodeServiceCapability_RPC_Type]bool, Paths, error) {
	resp, err := d.node.NodeGetCapabilities(ctx, new(csi.NodeGetCapabilitiesRequest))
	can := map[csi.NodeServiceCapability_RPC_Type]bool{}
	for _, c := range resp.GetCapabilities() {
		can[c.GetRpc().GetType()] = true
	}
	if !can[csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME] {
		p.Staging = ""
	}
	return can, p, failed("NodeGetCapabilities", err, nil)
}

// Mount stages and publishes a volume. The staging directory and the parent of the target must exist.
func (d *Driver) Mount(ctx context.Context, a *api.VolumeAssignment, p Paths, secrets map[string]string) error {
	_, p, err := d.nodeCapabilities(ctx, p)
	if err != nil {
		return err
	}
	published, mode := clustervol.DriverContext(a.GetPublishContext()), a.GetAccessMode()
	if p.Staging != "" {
		_, err := d.node.NodeStageVolume(ctx, &csi.NodeStageVolumeRequest{
			VolumeId: a.GetVolumeId(), StagingTargetPath: p.Staging, VolumeCapability: capability(mode),
			PublishContext: published, VolumeContext: a.GetVolumeContext(), Secrets: secrets,
		})
		if err != nil {
			return failed("NodeStageVolume", err, secrets)
		}
	}
	_, err = d.node.NodePublishVolume(ctx, &csi.NodePublishVolumeRequest{
		VolumeId: a.GetVolumeId(), StagingTargetPath: p.Staging, TargetPath: p.Target, VolumeCapability: capability(mode),
		Readonly: readOnly(mode), PublishContext: published, VolumeContext: a.GetVolumeContext(), Secrets: secrets,
	})
	return failed("NodePublishVolume", err, secrets)
}

// Unmount reverses Mount, also one that failed.
func (d *Driver) Unmount(ctx context.Context, a *api.VolumeAssignment, p Paths) error {
	_, p, err := d.nodeCapabilities(ctx, p)
	if err != nil {
		return err
	}
	_, err = d.node.NodeUnpublishVolume(ctx, &csi.NodeUnpublishVolumeRequest{VolumeId: a.GetVolumeId(), TargetPath: p.Target})
	if err := unlessNotFound(err); err != nil || p.Staging == "" {
		return failed("NodeUnpublishVolume", err, nil)
	}
	_, err = d.node.NodeUnstageVolume(ctx, &csi.NodeUnstageVolumeRequest{VolumeId: a.GetVolumeId(), StagingTargetPath: p.Staging})
	return failed("NodeUnstageVolume", unlessNotFound(err), nil)
}

// Expand grows the file system of a mounted volume to clustervol.ExpandTo.
func (d *Driver) Expand(ctx context.Context, a *api.VolumeAssignment, p Paths, secrets map[string]string) error {
	can, p, err := d.nodeCapabilities(ctx, p)
	if err != nil || !can[csi.NodeServiceCapability_RPC_EXPAND_VOLUME] {
		return err
	}
	_, err = d.node.NodeExpandVolume(ctx, &csi.NodeExpandVolumeRequest{
		VolumeId: a.GetVolumeId(), VolumePath: p.Target, StagingTargetPath: p.Staging, VolumeCapability: capability(a.GetAccessMode()),
		CapacityRange: &csi.CapacityRange{RequiredBytes: clustervol.ExpandTo(a)}, Secrets: secrets,
	})
	return failed("NodeExpandVolume", err, secrets)
}
