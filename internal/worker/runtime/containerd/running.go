package containerd

import (
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

var _ runtime.Lister = (*Engine)(nil)

// Running implements runtime.Lister.
func (e *Engine) Running() []runtime.RunningContainer {
	e.mu.Lock()
	defer e.mu.Unlock()
	var list []runtime.RunningContainer
	machine := ocispec.Machine{CgroupParent: e.cfg.CgroupParent}
	for _, c := range e.containers {
		if !c.running() || c.Pid == 0 {
			continue
		}
		mode := c.Host.NetworkMode
		list = append(list, runtime.RunningContainer{
			ID: c.id, Name: c.Name, TaskID: c.Config.Labels[model.TaskIDLabel], ServiceID: c.Config.Labels[model.ServiceIDLabel],
			Service: c.Config.Labels[model.ServiceNameLabel], Stack: c.Config.Labels[stackname.Label],
			Cgroup: ocispec.CgroupPath(&ocispec.Container{ID: c.id, Host: c.Host}, &machine),
			Pid:    c.Pid, OwnNetwork: !mode.IsHost() && !mode.IsContainer() && !mode.IsNone(),
		})
	}
	return list
}
