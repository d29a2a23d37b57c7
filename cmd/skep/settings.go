//go:build linux && !client

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/dockerapi"
	"github.com/skep-dev/skep/internal/node"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/dataplane"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/plugins"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// judgeSettings validates the settings that only the daemon's components can check.
func judgeSettings(d *daemonconfig.Daemon) error {
	if d.BridgeIP != "" {
		if bridge, err := netip.ParsePrefix(d.BridgeIP); err != nil || !bridge.Addr().Is4() {
			return blame("bip", d.BridgeIP, fmt.Errorf("--bip %q must be an IPv4 address with its prefix, like 172.30.0.1/16", d.BridgeIP))
		}
	}
	check := docker.LogOptions
	if docker.IsLogPlugin(d.LogDriver) && mayHavePlugin(d, d.LogDriver) {
		check = docker.PluginLogOptions
	}
	if _, err := check(logConfig(d)); err != nil {
		return blame("log-driver", d.LogDriver,
			fmt.Errorf("--log-driver %q must be one of %s, or an installed plugin", d.LogDriver, strings.Join(docker.LogDrivers(), ", ")))
	}
	for _, o := range d.LogOpts {
		if !strings.Contains(o, "=") {
			return blame("log-opt", o, fmt.Errorf("--log-opt %q is not of the form KEY=VALUE", o))
		}
		l := logConfig(d, o)
		if strings.HasPrefix(o, "cache-") && !docker.ForwardsLog(l) {
			l.Type = "journald" // it is for all drivers with a cache
		}
		if _, err := check(l); err != nil {
			return blame("log-opt", o, fmt.Errorf("--log-opt %q is invalid: %w", o, err))
		}
	}
	if err := judgeAuditLog(d); err != nil {
		return err
	}
	if _, err := ocispec.ReadProfile(d.SeccompProfile); err != nil && !errors.Is(err, fs.ErrPermission) { // root may be able to
		return blame("seccomp-profile", d.SeccompProfile,
			fmt.Errorf("--seccomp-profile %q must be builtin, unconfined or a file with a profile in Docker's format: %w", d.SeccompProfile, err))
	}
	if d.UserNSRemap != "" {
		if _, err := new(userns.Pool).Remap(d.UserNSRemap); err != nil {
			return blame("userns-remap", d.UserNSRemap, err)
		}
	}
	if err := judgeRegistries(d); err != nil {
		return err
	}
	for _, rule := range d.Roles {
		if _, err := authz.ParseRoleRules([]string{rule}); err != nil {
			return blame("api-role", rule, err)
		}
	}
	if !slices.ContainsFunc(d.Hosts, func(h string) bool { return strings.HasPrefix(h, "tcp://") }) || !d.TLS {
		return nil
	}
	for flag, file := range map[string]string{"tlscert": d.TLSCert, "tlskey": d.TLSKey, "tlscacert": d.TLSCACert} {
		if _, err := os.Stat(file); file != "" && errors.Is(err, fs.ErrNotExist) { // only root can check that it is readable
			return blame(flag, file, fmt.Errorf("--%s %s does not exist", flag, file))
		}
	}
	return nil
}

// judgeRegistries validates registry mirrors and proxies. Errors omit the proxy URL, which may
// contain a password.
func judgeRegistries(d *daemonconfig.Daemon) error {
	for _, m := range d.Mirrors {
		if err := registries.CheckMirror(m); err != nil {
			return blame("registry-mirror", m, fmt.Errorf("--registry-mirror %q is invalid: %w", m, err))
		}
	}
	for flag, proxy := range map[string]string{"http-proxy": d.HTTPProxy, "https-proxy": d.HTTPSProxy} {
		if err := registries.CheckProxy(proxy); err != nil {
			return blame(flag, proxy, fmt.Errorf("--%s is invalid: %w", flag, err))
		}
	}
	return nil
}

// engineSettings returns the engine's reloadable settings, which judgeSettings has validated.
func engineSettings(d *daemonconfig.Daemon) (containerd.Settings, error) {
	ulimits, err := d.DefaultUlimits()
	if err != nil {
		return containerd.Settings{}, err
	}
	networks, err := d.NetworkDefaults()
	if err != nil {
		return containerd.Settings{}, err
	}
	profile, err := ocispec.ReadProfile(d.SeccompProfile)
	if err != nil {
		return containerd.Settings{}, fmt.Errorf("read --seccomp-profile: %w", err)
	}
	shm, err := d.DefaultShmSize()
	return containerd.Settings{
		Seccomp: profile, SeccompName: d.SeccompProfile, UserNSRemap: d.UserNSRemap, SELinux: d.SELinux,
		Registries: registrySettings(d), Ulimits: ulimits, Init: d.Init, NoNewPrivileges: d.NoNewPrivileges, ShmSize: shm,
		Log: logConfig(d, d.LogOpts...),
		DNS: networks.DNS, DNSSearch: d.DNSSearch, DNSOptions: d.DNSOptions, HostGateways: networks.HostGateways, PublishAt: networks.Publish,
	}, err
}

// networkSettings returns the data plane's reloadable settings.
func networkSettings(n daemonconfig.NetworkDefaults) dataplane.Settings {
	return dataplane.Settings{Pools: n.Pools, MTU: n.MTU, NoICC: !n.ICC, BridgeOptions: n.BridgeOptions, OverlayMTU: n.OverlayMTU}
}

// registrySettings returns the settings for connecting to registries.
func registrySettings(d *daemonconfig.Daemon) registries.Settings {
	return registries.Settings{
		Insecure: d.Insecure, Mirrors: d.Mirrors, CertsDirs: d.RegistryCerts,
		Proxies: registries.Proxies{HTTP: d.HTTPProxy, HTTPS: d.HTTPSProxy, No: d.NoProxy},
	}
}

// registryFacts returns the registry settings that docker info shows, with proxy passwords masked.
func registryFacts(d *daemonconfig.Daemon) dockerapi.Registries {
	p := registrySettings(d).Proxies.InForce()
	return dockerapi.Registries{
		Insecure: d.Insecure, Mirrors: d.Mirrors,
		HTTPProxy: registries.Masked(p.HTTP), HTTPSProxy: registries.Masked(p.HTTPS), NoProxy: p.No,
	}
}

// mayHavePlugin reports whether a plugin is installed, or the user may not look.
func mayHavePlugin(d *daemonconfig.Daemon, name string) bool {
	installed, err := plugins.Open(plugins.Config{Dir: filepath.Join(d.DataRoot, plugins.DirName), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return true
	}
	_, err = plugin.Finder{Managed: installed, Dirs: d.PluginDirs}.Find(name)
	return model.KindOf(err) != model.NotFound
}

func logConfig(d *daemonconfig.Daemon, opts ...string) container.LogConfig {
	out := container.LogConfig{Type: d.LogDriver}
	for _, o := range opts {
		if out.Config == nil {
			out.Config = map[string]string{}
		}
		key, value, _ := strings.Cut(o, "=")
		out.Config[key] = value
	}
	return out
}

// reread returns a function that reloads a running daemon's configuration. Its result holds the settings that
// the node applies itself; the others are applied once the node has validated the whole configuration.
func reread(
	d *daemonconfig.Daemon, level *slog.LevelVar, engine *containerd.Engine, network *dataplane.Dataplane, log *slog.Logger,
) func() (*node.Settings, error) {
	if d.Reload == nil {
		return nil
	}
	return func() (*node.Settings, error) {
		next, err := d.Reload()
		if err != nil {
			return nil, err
		}
		settings, err := engineSettings(&next)
		if err != nil {
			return nil, err
		}
		networks, err := next.NetworkDefaults()
		if err != nil {
			return nil, err
		}
		generic, err := next.GenericResources()
		if err != nil {
			return nil, err
		}
		out := &node.Settings{
			Labels: next.Labels, Generic: generic, Roles: next.Roles, Registries: registryFacts(&next),
			TLSCert: next.TLSCert, TLSKey: next.TLSKey, TLSCACert: next.TLSCACert, Debug: next.LogLevel == "debug",
		}
		out.Take = func() {
			engine.Configure(settings)
			network.Configure(networkSettings(networks))
			_ = level.UnmarshalText([]byte(next.LogLevel)) // it was checked
			taken, waiting, err := d.ApplyReload(&next)
			if err != nil {
				log.Error("cannot record the new settings", slog.Any("error", err))
			}
			if len(taken) > 0 {
				log.Info("settings taken over", slog.String("settings", strings.Join(taken, ", ")))
			}
			if len(waiting) > 0 {
				log.Warn("changed settings require a daemon restart", slog.String("settings", strings.Join(waiting, ", ")))
			}
		}
		return out, nil
	}
}

func blame(flag, value string, err error) error {
	return &daemonconfig.SettingError{Flag: flag, Value: value, Err: err}
}

// auditLogConfig returns the log driver that the audit log is forwarded to.
func auditLogConfig(d *daemonconfig.Daemon) container.LogConfig {
	options := map[string]string{}
	for _, o := range d.AuditLogOpts {
		key, value, _ := strings.Cut(o, "=")
		options[key] = value
	}
	return container.LogConfig{Type: d.AuditLogDriver, Config: options}
}

func judgeAuditLog(d *daemonconfig.Daemon) error {
	for _, o := range d.AuditLogOpts {
		switch {
		case d.AuditLogDriver == "":
			return blame("audit-log-opt", o, fmt.Errorf("--audit-log-opt %q needs --audit-log-driver", o))
		case !strings.Contains(o, "="):
			return blame("audit-log-opt", o, fmt.Errorf("--audit-log-opt %q is not of the form KEY=VALUE", o))
		}
	}
	if d.AuditLogDriver == "" {
		return nil
	}
	if !slices.Contains(forwarder.Drivers(), d.AuditLogDriver) {
		return blame("audit-log-driver", d.AuditLogDriver,
			fmt.Errorf("--audit-log-driver %q must be one of %s", d.AuditLogDriver, strings.Join(forwarder.Drivers(), ", ")))
	}
	if _, err := docker.LogOptions(auditLogConfig(d)); err != nil {
		return blame("audit-log-driver", d.AuditLogDriver, fmt.Errorf("--audit-log-opt is invalid: %w", err))
	}
	return nil
}
