package csidriver

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
)

// Do makes a call to the driver's controller. It leaves the failure fields of the result empty.
func (d *Driver) Do(ctx context.Context, v *api.Volume, c clustervol.Call, secrets map[string]string) (clustervol.Result, error) {
	var r clustervol.Result
	resp, err := d.controller.ControllerGetCapabilities(ctx, new(csi.ControllerGetCapabilitiesRequest))
	if err != nil {
		return r, failed("ControllerGetCapabilities", err, nil)
	}
	can := map[csi.ControllerServiceCapability_RPC_Type]bool{}
	for _, c := range resp.GetCapabilities() {
		can[c.GetRpc().GetType()] = true
	}
	creates, attaches := can[csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME],
		can[csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME]
	id, mode := v.GetVolumeInfo().GetVolumeId(), v.GetSpec().GetAccessMode()
	switch {
	case c.Action == clustervol.Create && !creates:
		return r, &Error{"CreateVolume", codes.Unimplemented, "the driver does not create volumes: use `skep volume adopt`"}
	case c.Action == clustervol.Create:
		r.Info, err = d.create(ctx, v, secrets)
	case c.Action == clustervol.Adopt:
		r.Info, err = d.adopt(ctx, v, secrets)
	case c.Action == clustervol.Attach && attaches:
		resp, err := d.controller.ControllerPublishVolume(ctx, &csi.ControllerPublishVolumeRequest{
			VolumeId: id, NodeId: c.DriverNodeID, VolumeCapability: capability(mode), Secrets: secrets,
			Readonly:      readOnly(mode) && can[csi.ControllerServiceCapability_RPC_PUBLISH_READONLY],
			VolumeContext: v.GetVolumeInfo().GetVolumeContext(),
		})
		return clustervol.Result{PublishContext: resp.GetPublishContext()}, failed("ControllerPublishVolume", err, secrets)
	case c.Action == clustervol.Detach && attaches:
		// NotFound is an error here: it means that the driver cannot tell whether the volume is detached.
		_, err := d.controller.ControllerUnpublishVolume(ctx,
			&csi.ControllerUnpublishVolumeRequest{VolumeId: id, NodeId: c.DriverNodeID, Secrets: secrets})
		return r, failed("ControllerUnpublishVolume", err, secrets)
	case c.Action == clustervol.Grow && !can[csi.ControllerServiceCapability_RPC_EXPAND_VOLUME]:
		return r, &Error{"ControllerExpandVolume", codes.Unimplemented, "the driver does not grow volumes"}
	case c.Action == clustervol.Grow:
		resp, err := d.controller.ControllerExpandVolume(ctx, &csi.ControllerExpandVolumeRequest{
			VolumeId: id, CapacityRange: capacity(v), VolumeCapability: capability(mode), Secrets: secrets,
		})
		r.Capacity, r.Expand = resp.GetCapacityBytes(), resp.GetNodeExpansionRequired()
		return r, failed("ControllerExpandVolume", err, secrets)
	case c.Action == clustervol.Delete && creates:
		_, err := d.controller.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: id, Secrets: secrets})
		return r, failed("DeleteVolume", unlessNotFound(err), secrets)
	}
	return r, err
}

func (d *Driver) create(ctx context.Context, v *api.Volume, secrets map[string]string) (*api.VolumeInfo, error) {
	spec := v.GetSpec()
	req := &csi.CreateVolumeRequest{
		Name: clustervol.StorageName(v), CapacityRange: capacity(v), Parameters: spec.GetDriver().GetOptions(), Secrets: secrets,
		VolumeCapabilities: []*csi.VolumeCapability{capability(spec.GetAccessMode())},
	}
	if wanted := spec.GetAccessibilityRequirements(); len(wanted.GetRequisite())+len(wanted.GetPreferred()) > 0 {
		req.AccessibilityRequirements = &csi.TopologyRequirement{
			Requisite: topologies(wanted.GetRequisite()), Preferred: topologies(wanted.GetPreferred()),
		}
	}
	resp, err := d.controller.CreateVolume(ctx, req)
	if err != nil {
		return nil, failed("CreateVolume", err, secrets)
	}
	made := resp.GetVolume()
	if made.GetVolumeId() == "" {
		return nil, errors.New("the driver returned a volume without an ID")
	}
	info := &api.VolumeInfo{VolumeId: made.GetVolumeId(), CapacityBytes: made.GetCapacityBytes(), VolumeContext: made.GetVolumeContext()}
	for _, t := range made.GetAccessibleTopology() {
		info.AccessibleTopology = append(info.AccessibleTopology, &api.Topology{Segments: t.GetSegments()})
	}
	return info, nil
}

// adopt verifies that existing storage supports a volume's access mode. The volume's options are its context.
func (d *Driver) adopt(ctx context.Context, v *api.Volume, secrets map[string]string) (*api.VolumeInfo, error) {
	spec := v.GetSpec()
	info := &api.VolumeInfo{
		VolumeId: clustervol.Adopted(v), VolumeContext: spec.GetDriver().GetOptions(),
		AccessibleTopology: spec.GetAccessibilityRequirements().GetRequisite(), CapacityBytes: spec.GetCapacityRange().GetRequiredBytes(),
	}
	resp, err := d.controller.ValidateVolumeCapabilities(ctx, &csi.ValidateVolumeCapabilitiesRequest{
		VolumeId: info.GetVolumeId(), VolumeContext: info.GetVolumeContext(), Secrets: secrets,
		VolumeCapabilities: []*csi.VolumeCapability{capability(spec.GetAccessMode())},
	})
	if status.Code(err) == codes.Unimplemented {
		return info, nil
	}
	if err == nil && resp.GetConfirmed() == nil {
		err = fmt.Errorf("the storage does not support this scope, sharing mode and type: %s", resp.GetMessage())
	}
	return info, failed("ValidateVolumeCapabilities", err, secrets)
}

// capacity returns nil for a volume without sizes: CSI forbids an empty range.
func capacity(v *api.Volume) *csi.CapacityRange {
	r := v.GetSpec().GetCapacityRange()
	if r.GetRequiredBytes() == 0 && r.GetLimitBytes() == 0 {
		return nil
	}
	return &csi.CapacityRange{RequiredBytes: r.GetRequiredBytes(), LimitBytes: r.GetLimitBytes()}
}

func topologies(list []*api.Topology) []*csi.Topology {
	var out []*csi.Topology
	for _, t := range list {
		out = append(out, &csi.Topology{Segments: t.GetSegments()})
	}
	return out
}
