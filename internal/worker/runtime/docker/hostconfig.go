package docker

import (
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
)

// CheckHost rejects HostConfig values that are invalid on every host.
func CheckHost(h *container.HostConfig) error {
	if _, ok := h.Annotations[""]; ok {
		return model.Errorf(model.Invalid, "invalid Annotations: the empty string is not permitted as an annotation key")
	}
	if h.CPUShares < 0 {
		return model.Errorf(model.Invalid, "invalid CPU shares (%d): value must be a positive integer", h.CPUShares)
	}
	for _, m := range []struct {
		valid       bool
		name, value string
	}{
		{h.IpcMode.Valid(), "IPC mode", string(h.IpcMode)},
		{h.PidMode.Valid(), "PID mode", string(h.PidMode)},
		{h.UTSMode.Valid(), "UTS mode", string(h.UTSMode)},
		{h.CgroupnsMode.Valid(), "cgroup namespace mode", string(h.CgroupnsMode)},
	} {
		if !m.valid {
			return model.Errorf(model.Invalid, "invalid %s: %s", m.name, m.value)
		}
	}
	return nil
}
