package plugin

import (
	"context"
	"time"
)

// The timeouts of a volume driver's methods. They are Docker's.
const (
	volumeTimeout     = time.Minute
	longVolumeTimeout = 2 * time.Minute
)

// Volume is a volume as its driver describes it.
type Volume struct {
	Name      string
	CreatedAt string
	Status    map[string]any
}

type volumeRequest struct {
	Name string            `json:",omitempty"`
	ID   string            `json:",omitempty"`
	Opts map[string]string `json:",omitempty"`
}

// CreateVolume creates a volume of a volume driver.
func (p Plugin) CreateVolume(ctx context.Context, name string, options map[string]string) error {
	return p.Call(ctx, longVolumeTimeout, "VolumeDriver.Create", volumeRequest{Name: name, Opts: options}, nil)
}

// RemoveVolume deletes a volume.
func (p Plugin) RemoveVolume(ctx context.Context, name string) error {
	return p.Call(ctx, volumeTimeout, "VolumeDriver.Remove", volumeRequest{Name: name}, nil)
}

// MountVolume mounts a volume and returns its path on the host. The driver counts mounts by id.
func (p Plugin) MountVolume(ctx context.Context, name, id string) (string, error) {
	var answer struct{ Mountpoint string }
	if err := p.Call(ctx, longVolumeTimeout, "VolumeDriver.Mount", volumeRequest{Name: name, ID: id}, &answer); err != nil {
		return "", err
	}
	return p.HostPath(answer.Mountpoint)
}

// UnmountVolume undoes the MountVolume with the same id.
func (p Plugin) UnmountVolume(ctx context.Context, name, id string) error {
	return p.Call(ctx, volumeTimeout, "VolumeDriver.Unmount", volumeRequest{Name: name, ID: id}, nil)
}

// GetVolume describes a volume. Drivers report a missing one like any other failure: the error is Refused.
func (p Plugin) GetVolume(ctx context.Context, name string) (*Volume, error) {
	var answer struct{ Volume *Volume }
	err := p.Call(ctx, volumeTimeout, "VolumeDriver.Get", volumeRequest{Name: name}, &answer)
	if err == nil && answer.Volume == nil {
		err = &refusalError{"no such volume"}
	}
	return answer.Volume, err
}

// ListVolumes returns the volumes of a driver.
func (p Plugin) ListVolumes(ctx context.Context) ([]Volume, error) {
	var answer struct{ Volumes []Volume }
	err := p.Call(ctx, volumeTimeout, "VolumeDriver.List", volumeRequest{}, &answer)
	return answer.Volumes, err
}

// VolumeScope returns "global" if the driver has the same volumes on all nodes, and otherwise "local".
func (p Plugin) VolumeScope(ctx context.Context) string {
	var answer struct{ Capabilities struct{ Scope string } }
	err := p.Call(ctx, volumeTimeout, "VolumeDriver.Capabilities", volumeRequest{}, &answer) // the method is optional
	if err == nil && answer.Capabilities.Scope == "global" {
		return "global"
	}
	return "local"
}
