package docker

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// logFiles holds a log driver's options for the log files on the node.
type logFiles struct {
	jsonlog.Config
	// prefix is before the names of the options: "cache-" if the files are a log server's cache.
	prefix string
}

// filesOf returns a log driver's defaults. Those of json-file are Skep's: Docker's have no limit.
func filesOf(driver string) logFiles {
	switch {
	case driver == "local":
		return logFiles{Config: jsonlog.Config{MaxSize: 20 << 20, MaxFiles: 5, Compress: true}}
	case ForwardsLog(container.LogConfig{Type: driver}):
		return logFiles{Config: jsonlog.Config{MaxSize: 20 << 20, MaxFiles: 5, Compress: true}, prefix: "cache-"}
	}
	return logFiles{Config: jsonlog.Config{MaxSize: jsonlog.DefaultMaxSize, MaxFiles: jsonlog.DefaultMaxFiles}}
}

// LogOptions reads a container's log driver and its options, and returns how the node writes the log. For
// drivers that forward the log, that is a cache. Options about attributes are left to
// [jsonlog.Attributes].
func LogOptions(l container.LogConfig) (jsonlog.Config, error) {
	driver := cmp.Or(l.Type, DefaultLogDriver)
	files := filesOf(driver)
	if !slices.Contains(LogDrivers(), driver) {
		return files.Config, model.Errorf(model.Invalid, "logger: no log driver named '%s' is registered: this node has %s", l.Type,
			strings.Join(LogDrivers(), ", "))
	}
	if driver == "none" {
		return files.Config, nil
	}
	return files.readAll(l, func(rest map[string]string) error { return checkOthers(driver, rest) })
}

// PluginLogOptions is LogOptions for a log plugin, which checks its own options when it gets them.
func PluginLogOptions(l container.LogConfig) (jsonlog.Config, error) {
	files := filesOf(l.Type)
	return files.readAll(l, func(rest map[string]string) error {
		maps.DeleteFunc(rest, func(key, _ string) bool { return key != "cache-disabled" })
		return forwarder.Check(l.Type, rest)
	})
}

// readAll applies the options that concern the log files, and passes the others to check.
func (f *logFiles) readAll(l container.LogConfig, check func(rest map[string]string) error) (jsonlog.Config, error) {
	rest := map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(l.Config)) {
		known, err := f.read(key, l.Config[key])
		if err != nil {
			return f.Config, err
		}
		if !known {
			rest[key] = l.Config[key]
		}
	}
	if err := f.checkMode(l.Config); err != nil {
		return f.Config, err
	}
	if err := check(rest); err != nil {
		return f.Config, model.Wrap(model.Invalid, err, "")
	}
	// A pattern or template that cannot work is refused now, not at the start.
	if err := jsonlog.CheckAttributes(l.Config); err != nil {
		return f.Config, model.Wrap(model.Invalid, err, "read log options")
	}
	return f.Config, nil
}

// checkOthers refuses options that are not about files and that a driver does not have.
func checkOthers(driver string, options map[string]string) error {
	if slices.Contains(forwarder.Drivers(), driver) {
		return forwarder.Check(driver, options)
	}
	for _, key := range slices.Sorted(maps.Keys(options)) {
		switch {
		case slices.Contains([]string{"labels", "labels-regex", "env", "env-regex", "tag"}, key):
		case driver == "local":
			return fmt.Errorf("unknown log opt '%s' for log driver local", key)
		default:
			return fmt.Errorf("unknown log opt '%s' for %s log driver", key, driver)
		}
	}
	return nil
}

// read applies an option if it concerns the log files.
func (f *logFiles) read(key, value string) (known bool, err error) {
	if key == "mode" || key == "max-buffer-size" {
		return true, nil // see checkMode
	}
	name, ok := strings.CutPrefix(key, f.prefix)
	if !ok {
		return false, nil
	}
	switch name {
	case "max-size":
		f.MaxSize, err = parseSize(value)
		if err != nil {
			return true, model.Errorf(model.Invalid, "invalid value for %s: %s", key, value)
		}
	case "max-file":
		f.MaxFiles, err = strconv.Atoi(value)
		if err != nil || f.MaxFiles < 1 {
			return true, model.Errorf(model.Invalid, "%s cannot be less than 1", key)
		}
	case "compress":
		f.Compress, err = strconv.ParseBool(value)
		if err != nil {
			return true, model.Errorf(model.Invalid, "invalid value for %s: %s", key, value)
		}
	default:
		return false, nil
	}
	return true, nil
}

// checkMode reads the options that select blocking or non-blocking logging.
func (f *logFiles) checkMode(options map[string]string) error {
	mode, text := options["mode"], options["max-buffer-size"]
	if mode != "" && mode != "blocking" && mode != "non-blocking" {
		return model.Errorf(model.Invalid, "logger: logging mode not supported: %s", mode)
	}
	if text != "" && mode != "non-blocking" {
		return model.Errorf(model.Invalid, "logger: max-buffer-size option is only supported with 'mode=non-blocking'")
	}
	if mode != "non-blocking" {
		return nil
	}
	f.Buffer = 1 << 20
	if text != "" {
		n, err := units.RAMInBytes(text)
		if err != nil || n <= 0 {
			return model.Errorf(model.Invalid, "invalid value for max-buffer-size: %s", text)
		}
		f.Buffer = n
	}
	return nil
}

// WithLogDefaults fills in the daemon's default log driver, and the default options if the container uses
// that driver. The default options of the cache are for all drivers that have one.
func WithLogDefaults(l, defaults container.LogConfig) container.LogConfig {
	usual := cmp.Or(defaults.Type, DefaultLogDriver)
	out := container.LogConfig{Type: cmp.Or(l.Type, usual), Config: maps.Clone(defaults.Config)}
	maps.DeleteFunc(out.Config, func(key, _ string) bool {
		if strings.HasPrefix(key, "cache-") {
			return !ForwardsLog(out)
		}
		return out.Type != usual
	})
	if len(out.Config) == 0 {
		out.Config = maps.Clone(l.Config)
	}
	maps.Copy(out.Config, l.Config)
	return out
}

// parseSize reads "10m", "1.5g" or bytes; -1 is unbounded.
func parseSize(s string) (int64, error) {
	if s == "-1" {
		return -1, nil
	}
	n, err := units.RAMInBytes(s)
	if err == nil && n <= 0 {
		err = fmt.Errorf("invalid size %q", s)
	}
	return n, err
}
