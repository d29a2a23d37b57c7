package plugins

import (
	"context"
	"slices"
	"strings"

	plugintypes "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/core/model"
)

// defaults returns the settings of a new plugin.
func defaults(c *plugintypes.Config) plugintypes.Settings {
	s := plugintypes.Settings{
		Args: append([]string{}, c.Args.Value...), Env: []string{},
		Mounts: append([]plugintypes.Mount{}, c.Mounts...), Devices: append([]plugintypes.Device{}, c.Linux.Devices...),
	}
	for _, env := range c.Env {
		if env.Value != nil {
			s.Env = append(s.Env, env.Name+"="+*env.Value)
		}
	}
	return s
}

// Set implements runtime.Plugins.
func (m *Manager) Set(ctx context.Context, ref string, settings []string) error {
	r, release, err := m.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	if r.Enabled {
		return model.Errorf(model.Conflict, "cannot set on an active plugin, disable plugin before setting")
	}
	next := *r
	for _, setting := range settings {
		next.Settings, err = apply(&r.Config, next.Settings, setting)
		if err != nil {
			return err
		}
	}
	_, err = m.save(next)
	return err
}

// apply returns s with one setting, NAME[.FIELD]=VALUE, changed. The error is NotFound if c does not declare the name.
func apply(c *plugintypes.Config, s plugintypes.Settings, setting string) (plugintypes.Settings, error) {
	key, value, ok := strings.Cut(setting, "=")
	if !ok || key == "" {
		return s, model.Errorf(model.Invalid, "setting %q is not of the form NAME=VALUE", setting)
	}
	is := func(name, field string) bool { return key == name || key == name+"."+field }
	check := func(settable []string, field string) error {
		if !slices.Contains(settable, field) {
			return model.Errorf(model.Invalid, "%q is not settable", key)
		}
		return nil
	}
	for _, env := range c.Env {
		if is(env.Name, "value") {
			s.Env = withEnv(s.Env, env.Name, value)
			return s, check(env.Settable, "value")
		}
	}
	for i, m := range s.Mounts {
		if is(m.Name, "source") {
			s.Mounts = slices.Clone(s.Mounts)
			s.Mounts[i].Source = &value
			return s, check(m.Settable, "source")
		}
	}
	for i, d := range s.Devices {
		if is(d.Name, "path") {
			s.Devices = slices.Clone(s.Devices)
			s.Devices[i].Path = &value
			return s, check(d.Settable, "path")
		}
	}
	if is(c.Args.Name, "value") {
		s.Args = strings.Fields(value)
		return s, check(c.Args.Settable, "value")
	}
	return s, model.Errorf(model.NotFound, "setting %q not found in the plugin configuration", key)
}

// withEnv returns a copy of env in which a variable has a value.
func withEnv(env []string, name, value string) []string {
	env = slices.Clone(env)
	if i := slices.IndexFunc(env, func(kv string) bool { return strings.HasPrefix(kv, name+"=") }); i >= 0 {
		env[i] = name + "=" + value
		return env
	}
	return append(env, name+"="+value)
}

// changes returns the settings of a plugin that differ from its defaults, as apply takes them.
func changes(r *record) []string {
	usual := defaults(&r.Config)
	list := slices.DeleteFunc(slices.Clone(r.Settings.Env), func(kv string) bool { return slices.Contains(usual.Env, kv) })
	differs := func(now, usual *string) bool { return now != nil && (usual == nil || *now != *usual) }
	for i, m := range r.Settings.Mounts {
		if differs(m.Source, usual.Mounts[i].Source) {
			list = append(list, m.Name+".source="+*m.Source)
		}
	}
	for i, d := range r.Settings.Devices {
		if differs(d.Path, usual.Devices[i].Path) {
			list = append(list, d.Name+".path="+*d.Path)
		}
	}
	if !slices.Equal(r.Settings.Args, usual.Args) {
		list = append(list, r.Config.Args.Name+"="+strings.Join(r.Settings.Args, " "))
	}
	return list
}

// privileges returns what a user must grant to install a plugin.
func privileges(c *plugintypes.Config) plugintypes.Privileges {
	list := plugintypes.Privileges{}
	add := func(needed bool, name, description string, values ...string) {
		if needed {
			list = append(list, plugintypes.Privilege{Name: name, Description: description, Value: values})
		}
	}
	add(!slices.Contains([]string{"", "null", "bridge"}, c.Network.Type), "network", "permissions to access a network", c.Network.Type)
	add(c.IpcHost, "host ipc namespace", "allow access to host ipc namespace", "true")
	add(c.PidHost, "host pid namespace", "allow access to host pid namespace", "true")
	for _, m := range c.Mounts {
		if m.Source != nil {
			add(true, "mount", "host path to mount", *m.Source)
		}
	}
	for _, d := range c.Linux.Devices {
		if d.Path != nil {
			add(true, "device", "host device to access", *d.Path)
		}
	}
	add(c.Linux.AllowAllDevices, "allow-all-devices", "allow 'rwm' access to all devices", "true")
	add(len(c.Linux.Capabilities) > 0, "capabilities", "list of additional capabilities required", c.Linux.Capabilities...)
	return list
}

// checkPrivileges refuses a grant that differs from what a plugin needs.
func checkPrivileges(c *plugintypes.Config, granted plugintypes.Privileges) error {
	flat := func(list plugintypes.Privileges) (out []string) {
		for _, p := range list {
			for _, value := range p.Value {
				out = append(out, p.Name+" "+value)
			}
		}
		slices.Sort(out)
		return out
	}
	if needed := flat(privileges(c)); !slices.Equal(needed, flat(granted)) {
		return model.Errorf(model.Invalid, "incorrect privileges: the plugin needs [%s]", strings.Join(needed, ", "))
	}
	return nil
}
