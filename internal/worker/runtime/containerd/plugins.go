package containerd

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/plugins"
)

// announceTimeout is how long a plugin may take to respond before the node stops announcing it.
const announceTimeout = 2 * time.Second

// openPlugins loads the managed plugins, without starting them.
func (e *Engine) openPlugins() (err error) {
	e.plugins, err = plugins.Open(plugins.Config{
		Dir: filepath.Join(e.cfg.Root, "plugins"), State: e.stateDir(pluginDir), Runtime: e.oci.Command, Machine: e.machine,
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

func (e *Engine) checkPlugins(context.Context) error {
	switch failing := e.plugins.Failing(); len(failing) {
	case 0:
		return nil
	case 1:
		return errors.New("plugin " + failing[0] + " is enabled but not running")
	default:
		return fmt.Errorf("plugins %s are enabled but not running", strings.Join(failing, ", "))
	}
}
