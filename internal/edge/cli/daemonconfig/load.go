package daemonconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/edge/cli/conffile"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

// DefaultConfig is the configuration file that a daemon reads if it is there.
const DefaultConfig = "/etc/skep/skep.yaml"

// pathFlag marks a flag whose value is a file path. A relative path is resolved against the working directory, or
// against the configuration file's directory if it is set there.
const pathFlag = "path"

// SettingError reports an invalid value for a daemon flag.
type SettingError struct {
	Flag, Value string
	Err         error
}

// Error implements error.
func (w *SettingError) Error() string { return w.Err.Error() }

// Unwrap returns the underlying error.
func (w *SettingError) Unwrap() error { return w.Err }

// settingError returns a SettingError with a formatted text.
func settingError(flag, value, format string, values ...any) error {
	return &SettingError{Flag: flag, Value: value, Err: fmt.Errorf(format, values...)}
}

// FlagSet returns the flags of a daemon, which write to d.
func (d *Daemon) FlagSet() *pflag.FlagSet {
	set := pflag.NewFlagSet("daemon", pflag.ContinueOnError)
	d.hostFlags(set)
	d.flags(set)
	return set
}

// Load merges the daemon's flags, given as arguments, with the configuration file, and validates the result. Flags take
// precedence. validate, unless nil, makes the checks that only the daemon's components can.
func Load(given []string, validate func(*Daemon) error) (Daemon, error) {
	var file *conffile.File
	for {
		d := Daemon{}
		flags := d.FlagSet()
		if err := flags.Parse(given); err != nil {
			return d, err
		}
		var err error
		if file == nil {
			file, err = readConfig(&d, flags)
			if err != nil {
				return d, err
			}
		}
		if err := file.Apply(flags); err != nil {
			return d, err
		}
		err = d.check()
		if err == nil && validate != nil {
			err = validate(&d)
		}
		bad, known := errors.AsType[*SettingError](err)
		if !known || flags.Changed(bad.Flag) {
			return d.complete(file, flags), err
		}
		setting, line, found := file.Find(bad.Flag, bad.Value)
		if !found {
			return d, err
		}
		text := strings.TrimPrefix(err.Error(), "--"+bad.Flag+" ")
		if !file.Docker {
			return d, fmt.Errorf("%s:%d: %s: %s", file.Name, line, setting.Key, text)
		}
		file.Drop(bad.Flag, bad.Value, text) // an unsupported Docker setting must not block a migration
	}
}

// Settings returns the merged settings of a configuration that Load returned.
func (d *Daemon) Settings() *pflag.FlagSet { return d.set }

// complete fills in the settings that are known only at run time.
func (d *Daemon) complete(file *conffile.File, flags *pflag.FlagSet) Daemon {
	out := *d
	out.set = flags
	for _, u := range file.Unused {
		out.Unused = append(out.Unused, u.String())
	}
	if d.Debug && (flags.Changed("debug") || !flags.Changed("log-level")) {
		out.LogLevel = "debug"
	}
	return out
}

// readConfig reads the daemon's configuration file. It must exist only if it was named explicitly.
func readConfig(d *Daemon, flags *pflag.FlagSet) (*conffile.File, error) {
	if d.Config == "" {
		return new(conffile.File), nil
	}
	data, err := os.ReadFile(d.Config)
	if errors.Is(err, fs.ErrNotExist) && !flags.Changed("config") {
		return new(conffile.File), nil
	}
	if err != nil {
		return nil, fmt.Errorf("read configuration file: %w", err)
	}
	file, err := conffile.Parse(d.Config, data, flags, conffile.Surroundings{DockerInstalled: dockerInstalled(), DefaultHost: DefaultHost})
	if err != nil {
		return nil, err
	}
	for _, s := range file.Settings {
		if flags.Lookup(s.Flag).Annotations[pathFlag] != nil && s.Values[0].Text != "" && !filepath.IsAbs(s.Values[0].Text) {
			s.Values[0].Text = filepath.Join(filepath.Dir(d.Config), s.Values[0].Text)
		}
	}
	return file, nil
}

// dockerInstalled reports whether Docker Engine is on this machine, running or not.
func dockerInstalled() bool {
	if _, err := exec.LookPath("dockerd"); err == nil {
		return true
	}
	return slices.ContainsFunc([]string{"/usr/bin/dockerd", "/usr/sbin/dockerd", "/usr/local/bin/dockerd", "/snap/bin/docker.dockerd"},
		localfile.Exists)
}

// ArgsFromFlags returns the daemon's flags that were given, as arguments for `skep daemon` in any
// directory.
func ArgsFromFlags(given *pflag.FlagSet) (out []string) {
	known := new(Daemon).FlagSet()
	given.Visit(func(f *pflag.Flag) {
		ours := known.Lookup(f.Name)
		if ours == nil {
			return
		}
		values := []string{f.Value.String()}
		if many, ok := f.Value.(pflag.SliceValue); ok {
			values = many.GetSlice()
		}
		for _, v := range values {
			if ours.Annotations[pathFlag] != nil && v != "" {
				if path, err := filepath.Abs(v); err == nil { // otherwise there is no working directory, and the daemon reports the missing file
					v = path
				}
			}
			out = append(out, "--"+f.Name+"="+v)
		}
	})
	return out
}

// LiveFlags returns the flags that a running daemon can reload from its configuration file, sorted.
func LiveFlags() []string {
	return []string{
		"api-role", "debug", "default-address-pool", "default-network-opt", "default-shm-size", "default-ulimit", "dns", "dns-opt", "dns-search",
		"host-gateway-ip", "http-proxy", "https-proxy", "icc", "init", "insecure-registry", "ip", "label",
		"log-driver", "log-level", "log-opt", "mtu", "no-new-privileges", "no-proxy", "node-generic-resource", "registry-certs",
		"registry-mirror", "seccomp-profile", "tlscacert", "tlscert", "tlskey", "userns-remap",
	}
}

// ApplyReload records that a running daemon has applied the reloadable settings of next. It returns the settings that
// changed, and those that require a restart.
func (d *Daemon) ApplyReload(next *Daemon) (taken, waiting []string, err error) {
	for _, key := range conffile.Keys(d.set) {
		have, want := d.set.Lookup(key).Value, next.set.Lookup(key).Value
		if have.String() == want.String() {
			continue
		}
		if !slices.Contains(LiveFlags(), key) {
			waiting = append(waiting, key)
			continue
		}
		taken = append(taken, key)
		if many, ok := have.(pflag.SliceValue); ok {
			err = errors.Join(err, many.Replace(want.(pflag.SliceValue).GetSlice()))
		} else {
			err = errors.Join(err, have.Set(want.String()))
		}
	}
	return taken, waiting, err
}
