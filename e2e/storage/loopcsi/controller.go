package main

import (
	"cmp"
	"context"
	"errors"
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const defaultSize = 16 << 20

func (*driver) ControllerGetCapabilities(
	context.Context, *csi.ControllerGetCapabilitiesRequest,
) (*csi.ControllerGetCapabilitiesResponse, error) {
	resp := new(csi.ControllerGetCapabilitiesResponse)
	for _, rpc := range []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: rpc}},
		})
	}
	return resp, nil
}

func supported(list ...*csi.VolumeCapability) bool {
	for _, c := range list {
		if c.GetAccessMode().GetMode() != csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER || c.GetAccessType() == nil {
			return false
		}
	}
	return true
}

func (d *driver) CreateVolume(_ context.Context, req *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	if !supported(req.GetVolumeCapabilities()...) {
		return nil, status.Error(codes.InvalidArgument, "only one node can write to a loop device")
	}
	size := cmp.Or(req.GetCapacityRange().GetRequiredBytes(), defaultSize)
	v, err := d.load(req.GetName())
	if status.Code(err) == codes.NotFound {
		v = &volume{ID: req.GetName(), Size: size, Mounts: map[string]*mounts{}}
		err = errors.Join(os.WriteFile(d.image(v), nil, 0o600), os.Truncate(d.image(v), size), d.save(v))
	}
	if err == nil && v.Size != size {
		err = status.Errorf(codes.AlreadyExists, "volume %s has another size", v.ID)
	}
	if err != nil {
		return nil, err
	}
	return &csi.CreateVolumeResponse{Volume: &csi.Volume{VolumeId: v.ID, CapacityBytes: v.Size}}, nil
}

func (d *driver) DeleteVolume(_ context.Context, req *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	v, err := d.load(req.GetVolumeId())
	switch {
	case status.Code(err) == codes.NotFound:
		err = nil
	case err != nil:
	case v.Node != "":
		err = d.violation("%s is deleted while it is attached to %s", v.ID, v.Node)
	default:
		err = errors.Join(os.Remove(d.image(v)), os.Remove(d.path(v.ID+".json")))
	}
	return new(csi.DeleteVolumeResponse), err
}

func (d *driver) ValidateVolumeCapabilities(
	_ context.Context, req *csi.ValidateVolumeCapabilitiesRequest,
) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	resp := new(csi.ValidateVolumeCapabilitiesResponse)
	if supported(req.GetVolumeCapabilities()...) {
		resp.Confirmed = &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: req.GetVolumeCapabilities()}
	}
	_, err := d.load(req.GetVolumeId())
	return resp, err
}

func (d *driver) ControllerPublishVolume(
	_ context.Context, req *csi.ControllerPublishVolumeRequest,
) (*csi.ControllerPublishVolumeResponse, error) {
	v, err := d.load(req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(d.path("node-" + req.GetNodeId())); err != nil {
		return nil, status.Errorf(codes.NotFound, "no node %s", req.GetNodeId())
	}
	if !supported(req.GetVolumeCapability()) {
		return nil, d.violation("%s is attached without its access mode and type", v.ID)
	}
	if v.Node != "" && v.Node != req.GetNodeId() {
		return nil, d.violation("%s is attached to %s while it is attached to %s", v.ID, req.GetNodeId(), v.Node)
	}
	v.Node = req.GetNodeId()
	return &csi.ControllerPublishVolumeResponse{PublishContext: map[string]string{"node": v.Node}}, d.save(v)
}

func (d *driver) ControllerUnpublishVolume(
	_ context.Context, req *csi.ControllerUnpublishVolumeRequest,
) (*csi.ControllerUnpublishVolumeResponse, error) {
	resp := new(csi.ControllerUnpublishVolumeResponse)
	v, err := d.load(req.GetVolumeId())
	if status.Code(err) == codes.NotFound || err == nil && req.GetNodeId() != "" && v.Node != req.GetNodeId() {
		return resp, nil
	}
	if err != nil {
		return nil, err
	}
	if m := v.Mounts[v.Node]; m != nil {
		d.log("events", "CutOff %s %s", v.ID, v.Node)
		data, err := os.ReadFile(d.image(v))
		if err != nil {
			return nil, err
		}
		if err := errors.Join(os.WriteFile(d.path(v.ID+".copy"), data, 0o600), os.Rename(d.path(v.ID+".copy"), d.image(v))); err != nil {
			return nil, err
		}
		m.CutOff = true
	}
	v.Node = ""
	return resp, d.save(v)
}

func (d *driver) ControllerExpandVolume(
	_ context.Context, req *csi.ControllerExpandVolumeRequest,
) (*csi.ControllerExpandVolumeResponse, error) {
	v, err := d.load(req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	v.Size = max(v.Size, req.GetCapacityRange().GetRequiredBytes())
	return &csi.ControllerExpandVolumeResponse{CapacityBytes: v.Size, NodeExpansionRequired: true},
		errors.Join(os.Truncate(d.image(v), v.Size), d.save(v))
}
