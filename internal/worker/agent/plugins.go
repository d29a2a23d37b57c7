package agent

import (
	"context"
	"log/slog"
	"time"

	"github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// The task of a plugin service installs the plugin and then reports its state. Stopping the task leaves the plugin
// running, so it outlasts the tasks that use it in a drain or an update. It is removed when the node has neither a task
// for it, in any state, nor a user of it.

// pluginCheck is how often a plugin's state is read.
const pluginCheck = 2 * time.Second

// doPlugin is do for the task of a plugin service.
func (m *managed) doPlugin(ctx context.Context, task *api.Task, p *imagespec.Plugin, action lifecycle.Action) (*api.TaskStatus, error) {
	plugins := m.w.cfg.Plugins
	name, err := p.LocalName()
	next := api.TaskState_SHUTDOWN
	switch {
	case action == lifecycle.Stop:
		err = nil
	case err != nil:
	case plugins == nil:
		err = model.Errorf(model.Unimplemented, "this node cannot run plugins")
	case action == lifecycle.Prepare:
		next = api.TaskState_READY
		_, err = signatures.Check(task) // the registry client verifies the digest in the reference
	case action == lifecycle.Start:
		from := runtime.PluginSource{
			Remote: p.Remote, Name: name, Auth: logins.Decode(task.GetSpec().GetContainer().GetPullOptions().GetRegistryAuth()),
		}
		for _, one := range p.Privileges {
			from.Privileges = append(from.Privileges, plugin.Privilege(one))
		}
		next, err = api.TaskState_RUNNING, plugins.Deploy(ctx, from, p.Env, !p.Disabled)
	default:
		for err == nil {
			err = backoff.Sleep(ctx, pluginCheck)
			if err == nil {
				err = plugins.Check(name, !p.Disabled)
			}
		}
	}
	if err != nil {
		return nil, err
	}
	return newStatus(task.GetStatus(), next, m.w.cfg.Clock()), nil
}

// wantsPlugin reports whether the node has a task for a plugin, or does not know all of its tasks yet.
func (w *worker) wantsPlugin(name string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.tasks {
		task, _ := m.current()
		if p := imagespec.PluginOf(task.GetSpec()); p != nil {
			if wanted, _ := p.LocalName(); wanted == name { // an invalid name was never installed
				return true
			}
		}
	}
	return !w.complete
}

// wakePruner has prunePlugins look at the plugins again.
func (w *worker) wakePruner() {
	select {
	case w.prune <- struct{}{}:
	default:
	}
}

// prunePlugins removes the plugins of services that are gone, until ctx ends.
func (w *worker) prunePlugins(ctx context.Context) {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.prune:
		case <-again:
		}
		again = nil
		if err := w.cfg.Plugins.Prune(ctx, w.wantsPlugin); err != nil {
			w.cfg.Log.Debug("plugin of a removed service stays", slog.Any("error", err))
			again = time.After(pluginCheck)
		}
	}
}
