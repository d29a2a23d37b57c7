package containerd

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/plugins"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// A plugin that does not respond within announceTimeout is not announced. After hangTimeout it is a problem of the node.
const announceTimeout, hangTimeout = 2 * time.Second, 5 * time.Second

// openPlugins loads the managed plugins, without starting them.
func (e *Engine) openPlugins() (err error) {
	e.plugins, err = plugins.Open(plugins.Config{
		Dir: filepath.Join(e.cfg.Root, plugins.DirName), State: e.stateDir(pluginDir), Machine: e.machine,
		Runtime:    func(args ...string) []string { return e.runtimes.command(e.life, args...) },
		Registries: e.registries, Users: e.pluginUsers, Go: e.background, Publish: e.bus.Publish, Log: e.log,
	})
	return err
}

// Plugins returns the node's managed plugins.
func (e *Engine) Plugins() *plugins.Manager { return e.plugins }

// PluginFinder returns the finder of the node's managed and legacy plugins.
func (e *Engine) PluginFinder() plugin.Finder {
	return plugin.Finder{Managed: e.plugins, Dirs: e.cfg.PluginDirs}
}

// pluginUsers implements plugins.Config.Users.
func (e *Engine) pluginUsers(name string, active bool) []string {
	var users []string
	for _, volume := range e.volumes.OfPlugin(name, active) {
		users = append(users, "volume "+volume)
	}
	if !active { // a log continues when its plugin is back
		for _, c := range e.all() {
			if s := e.view(c); isRunning(s) && !s.locked && plugin.SameName(s.Host.LogConfig.Type, name) {
				users = append(users, "container "+s.Name)
			}
		}
	}
	slices.Sort(users)
	return users
}

// logOptions is docker.LogOptions for all drivers.
func logOptions(l container.LogConfig) (jsonlog.Config, error) {
	if docker.IsLogPlugin(l.Type) {
		return docker.PluginLogOptions(l)
	}
	return docker.LogOptions(l)
}

// checkLogPlugin refuses a log driver that is neither built in nor an enabled plugin. One that is restarting or does not
// respond is accepted: the log waits for it.
func (e *Engine) checkLogPlugin(l container.LogConfig) error {
	if !docker.IsLogPlugin(l.Type) {
		return nil
	}
	switch p, err := e.PluginFinder().Find(l.Type); {
	case model.KindOf(err) == model.NotFound:
		_, err = docker.LogOptions(l) // for Docker's message
		return err
	case model.KindOf(err) == model.Unavailable:
		return nil
	case err == nil && p.Root != "" && !p.Implements(plugin.LogDriver):
		return model.Errorf(model.Invalid, "logger: plugin %s is not a log driver", l.Type)
	default:
		return err
	}
}

// checkPlugins reports the plugins that do not run or respond. A legacy plugin counts only if the node has its volumes,
// because its socket may be a leftover.
func (e *Engine) checkPlugins(ctx context.Context) error {
	var faults []string
	for _, name := range e.plugins.Failing() {
		faults = append(faults, "plugin "+name+" is enabled but not running")
	}
	finder := e.PluginFinder()
	all, responding := finder.All(), finder.Responding(ctx, hangTimeout)
	for _, p := range all {
		responds := slices.ContainsFunc(responding, func(other plugin.Plugin) bool { return other.Name == p.Name })
		if !responds && (p.Root != "" || len(e.volumes.OfPlugin(p.Name, false)) > 0) {
			faults = append(faults, "plugin "+p.Name+" does not respond")
		}
	}
	if len(faults) == 0 {
		return nil
	}
	return errors.New(strings.Join(faults, ", "))
}
