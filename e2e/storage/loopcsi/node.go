package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func (d *driver) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: d.node}, nil
}

func (*driver) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	resp := new(csi.NodeGetCapabilitiesResponse)
	for _, rpc := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME, csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
	} {
		resp.Capabilities = append(resp.Capabilities, &csi.NodeServiceCapability{
			Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: rpc}},
		})
	}
	return resp, nil
}

func (d *driver) NodeStageVolume(ctx context.Context, req *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	resp := new(csi.NodeStageVolumeResponse)
	v, err := d.load(req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	staging, m := req.GetStagingTargetPath(), v.Mounts[d.node]
	switch info, err := os.Stat(staging); {
	case v.Node != d.node || !maps.Equal(req.GetPublishContext(), map[string]string{"node": d.node}):
		return nil, d.violation("%s is staged on %s with %v while it is attached to %q", v.ID, d.node, req.GetPublishContext(), v.Node)
	case err != nil || !info.IsDir():
		return nil, d.violation("%s is staged without a directory: %v", v.ID, err)
	case m != nil && m.CutOff:
		return nil, d.violation("%s is staged on %s over the mount from before it was cut off", v.ID, d.node)
	case m != nil:
		return resp, nil
	}
	block := req.GetVolumeCapability().GetBlock() != nil
	if !block && !v.Formatted {
		if out, err := exec.CommandContext(ctx, "/bin/busybox", "mke2fs", "-F", "-b", "4096", d.image(v)).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("format: %w: %s", err, out)
		}
		v.Formatted = true
	}
	device, err := attachLoop(d.image(v), !block)
	if err != nil {
		return nil, err
	}
	defer device.Close()
	if !block {
		if err := unix.Mount(device.Name(), staging, "ext4", 0, ""); err != nil {
			return nil, fmt.Errorf("mount: %w", err)
		}
	}
	v.Mounts[d.node] = &mounts{Device: device.Name(), Staging: staging, Targets: map[string]bool{}}
	return resp, d.save(v)
}

// attachLoop returns a new loop device for a file. With autoclear, the device is freed when it is no longer used.
func attachLoop(file string, autoclear bool) (*os.File, error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	backing, err := os.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer backing.Close()
	n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, err
	}
	device, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	config := unix.LoopConfig{Fd: uint32(backing.Fd())}
	if autoclear {
		config.Info.Flags = unix.LO_FLAGS_AUTOCLEAR
	}
	if err := unix.IoctlLoopConfigure(int(device.Fd()), &config); err != nil {
		return nil, errors.Join(err, device.Close())
	}
	return device, nil
}

func ioctl(file string, request uint, value int) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.IoctlSetInt(int(f.Fd()), request, value)
}

func (d *driver) NodeUnstageVolume(_ context.Context, req *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	resp := new(csi.NodeUnstageVolumeResponse)
	v, err := d.load(req.GetVolumeId())
	if err != nil || v.Mounts[d.node] == nil {
		return resp, err
	}
	m := v.Mounts[d.node]
	if len(m.Targets) > 0 {
		return nil, d.violation("%s is unstaged on %s while it is published", v.ID, d.node)
	}
	if v.Formatted {
		err = unmount(m.Staging)
	} else {
		err = ioctl(m.Device, unix.LOOP_CLR_FD, 0)
	}
	if err != nil {
		return nil, err
	}
	delete(v.Mounts, d.node)
	return resp, d.save(v)
}

// unmount succeeds if nothing is mounted at the path afterwards.
func unmount(path string) error {
	if err := unix.Unmount(path, 0); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	return nil
}

func (d *driver) NodePublishVolume(_ context.Context, req *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	resp := new(csi.NodePublishVolumeResponse)
	v, err := d.load(req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	target, m := req.GetTargetPath(), v.Mounts[d.node]
	if m == nil || m.CutOff || m.Staging != req.GetStagingTargetPath() {
		return nil, d.violation("%s is published on %s without being staged", v.ID, d.node)
	}
	if m.Targets[target] {
		return resp, nil
	}
	if _, err := os.Stat(filepath.Dir(target)); err != nil {
		return nil, d.violation("%s is published without a parent directory: %v", v.ID, err)
	}
	source := m.Staging
	if v.Formatted {
		err = os.Mkdir(target, 0o750)
	} else {
		source, err = m.Device, unix.Mknod(target, unix.S_IFREG|0o600, 0)
	}
	if errors.Is(err, fs.ErrExist) {
		return nil, d.violation("%s is published at a path that exists", v.ID)
	}
	if err := errors.Join(err, unix.Mount(source, target, "", unix.MS_BIND, "")); err != nil {
		return nil, err
	}
	m.Targets[target] = true
	return resp, d.save(v)
}

func (d *driver) NodeUnpublishVolume(_ context.Context, req *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	resp, target := new(csi.NodeUnpublishVolumeResponse), req.GetTargetPath()
	v, err := d.load(req.GetVolumeId())
	if err != nil || v.Mounts[d.node] == nil || !v.Mounts[d.node].Targets[target] {
		return resp, err
	}
	if err := unmount(target); err != nil {
		return nil, err
	}
	delete(v.Mounts[d.node].Targets, target)
	return resp, errors.Join(os.Remove(target), d.save(v))
}

// NodeExpandVolume grows the loop device. The file system keeps its size: the test image has no tool for that.
func (d *driver) NodeExpandVolume(_ context.Context, req *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	v, err := d.load(req.GetVolumeId())
	if err != nil {
		return nil, err
	}
	m := v.Mounts[d.node]
	if m == nil || !m.Targets[req.GetVolumePath()] {
		return nil, status.Errorf(codes.NotFound, "%s is not published at %s", v.ID, req.GetVolumePath())
	}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: v.Size}, ioctl(m.Device, unix.LOOP_SET_CAPACITY, 0)
}
