package runtime

import (
	"context"
	"io"
	"time"

	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
)

// PluginSource says what to install from a registry.
type PluginSource struct {
	// Remote is the reference in the registry. Name is the local name; empty is Remote without its digest.
	Remote, Name string
	// Privileges are those that the user granted. They must be exactly those that the plugin needs.
	Privileges plugin.Privileges
	// Auth may be nil.
	Auth *registry.AuthConfig
}

// Plugins keeps a node's managed plugins. A ref is a plugin's name, its id or a prefix of the id; the error for an unknown
// one is NotFound.
type Plugins interface { //nolint:interfacebloat // a method for each command of `docker plugin`
	PluginRegistry
	ServicePlugins
	List() []plugin.Plugin
	Inspect(ref string) (plugin.Plugin, error)
	// Create installs a plugin from a tar archive with config.json and rootfs.
	Create(ctx context.Context, name string, archive io.Reader) error
	// Set changes settings of a disabled plugin, each NAME[.FIELD]=VALUE.
	Set(ctx context.Context, ref string, settings []string) error
	// Enable starts a plugin and waits until it listens. A timeout of zero selects the default.
	Enable(ctx context.Context, ref string, timeout time.Duration) error
	// Disable and Remove refuse a plugin that is in use, unless forced.
	Disable(ctx context.Context, ref string, force bool) error
	Remove(ctx context.Context, ref string, force bool) error
}

// PluginRegistry transfers plugins from and to registries. Installed and upgraded plugins are disabled.
type PluginRegistry interface {
	// Privileges returns what a plugin in a registry needs.
	Privileges(ctx context.Context, remote string, auth *registry.AuthConfig) (plugin.Privileges, error)
	Install(ctx context.Context, from PluginSource, progress func(Progress)) error
	// Upgrade replaces the files of a disabled plugin and keeps its settings. It ignores from.Name.
	Upgrade(ctx context.Context, ref string, from PluginSource, progress func(Progress)) error
	Push(ctx context.Context, ref string, auth *registry.AuthConfig, progress func(Progress)) error
}

// ServicePlugins installs plugins for the services of a swarm. It leaves those that a user installed alone.
type ServicePlugins interface {
	// Deploy installs or upgrades a plugin, applies settings, and enables or disables it. from.Name must be set. It is
	// idempotent. The error is Unavailable while a restart of the plugin has to wait for its mounts.
	Deploy(ctx context.Context, from PluginSource, settings []string, enabled bool) error
	// Check returns why a plugin is not as Deploy left it; nil if it is.
	Check(name string, enabled bool) error
	// Prune removes the deployed plugins that are not wanted. It returns an error if one is still in use.
	Prune(ctx context.Context, wanted func(name string) bool) error
}
