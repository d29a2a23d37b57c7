package imagespec

import (
	"encoding/json"
	"strconv"

	"github.com/distribution/reference"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// PluginRuntime is the volume driver that marks a service with Docker's runtime "plugin". Such a service is stored as a
// container whose image is the plugin, so that registry logins, signature rules and redaction apply to it. Its only
// mount has this driver, which keeps it off nodes that do not list the driver and requires an administrator.
const PluginRuntime = "skep-plugin"

// Plugin is what a service with the runtime "plugin" installs on its nodes.
type Plugin struct {
	// Remote is the reference in a registry. Name is the name on the nodes; empty derives it from Remote.
	Remote, Name string
	Privileges   []PluginPrivilege
	// Env are its settings, each NAME=VALUE.
	Env      []string
	Disabled bool
}

// PluginPrivilege is a privilege that an administrator has granted to a plugin.
type PluginPrivilege struct {
	Name, Description string
	Value             []string
}

// Container returns the stored form of a plugin.
func (p *Plugin) Container() *api.ContainerSpec {
	privileges, _ := json.Marshal(p.Privileges) // it consists of strings
	driver := &api.Driver{
		Name:    PluginRuntime,
		Options: map[string]string{"name": p.Name, "privileges": string(privileges), "disabled": strconv.FormatBool(p.Disabled)},
	}
	return &api.ContainerSpec{Image: p.Remote, Env: p.Env, Mounts: []*api.Mount{
		{Type: api.Mount_VOLUME, Target: "/plugin", Readonly: true, VolumeOptions: &api.Mount_VolumeOptions{DriverConfig: driver}},
	}}
}

// PluginOf returns the plugin that a task installs, or nil if it runs a container.
func PluginOf(spec *api.TaskSpec) *Plugin {
	c := spec.GetContainer()
	for _, m := range c.GetMounts() {
		if driver := m.GetVolumeOptions().GetDriverConfig(); driver.GetName() == PluginRuntime {
			o := driver.GetOptions()
			p := &Plugin{Remote: c.GetImage(), Name: o["name"], Env: c.GetEnv(), Disabled: o["disabled"] == "true"}
			_ = json.Unmarshal([]byte(o["privileges"]), &p.Privileges) // nodes refuse a plugin that lacks its privileges
			return p
		}
	}
	return nil
}

// LocalName returns the name of the plugin on the nodes.
func (p *Plugin) LocalName() (string, error) {
	if p.Name == "" {
		return PluginName(p.Remote)
	}
	return PluginName(p.Name)
}

// PluginName returns the name that a node gives a plugin: the reference with a tag, and without a digest.
func PluginName(ref string) (string, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", model.Invalidf("invalid plugin name %q: %v", ref, err)
	}
	tag := "latest"
	if tagged, ok := named.(reference.Tagged); ok {
		tag = tagged.Tag()
	}
	return reference.FamiliarName(named) + ":" + tag, nil
}
