package plugin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
)

// Managed is the set of plugins that a node has installed.
type Managed interface {
	// Find returns a running plugin. The error is NotFound if none has the name, Precondition if it is disabled, and
	// Unavailable if it is enabled but does not run at the moment.
	Find(name string) (Plugin, error)
	// Running returns the running plugins.
	Running() []Plugin
}

// Finder finds plugins. The zero value finds none.
type Finder struct {
	// Managed is asked first. It may be nil.
	Managed Managed
	// Dirs hold legacy plugins: the socket NAME.sock, or a file NAME.spec or NAME.json with its address. Each may also be
	// in a subdirectory NAME.
	Dirs []string
}

// legacyName prevents path traversal through plugin names.
var legacyName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,127}$`)

// Find returns a plugin without calling it. Its errors are those of Managed.Find.
func (f Finder) Find(name string) (Plugin, error) {
	if f.Managed != nil {
		if p, err := f.Managed.Find(name); model.KindOf(err) != model.NotFound {
			return p, err
		}
	}
	if !legacyName.MatchString(name) {
		return Plugin{}, model.Errorf(model.NotFound, "plugin %q not found", name)
	}
	return f.findLegacy(name)
}

func (f Finder) findLegacy(name string) (Plugin, error) {
	for _, dir := range f.Dirs {
		for _, base := range []string{filepath.Join(dir, name), filepath.Join(dir, name, name)} {
			if info, err := os.Stat(base + ".sock"); err == nil && info.Mode()&fs.ModeSocket != 0 {
				return Plugin{Name: name, Socket: base + ".sock"}, nil
			}
			for _, path := range []string{base + ".spec", base + ".json"} {
				address, err := readAddress(path)
				if errors.Is(err, fs.ErrNotExist) {
					continue
				}
				if err != nil {
					return Plugin{}, fmt.Errorf("find plugin %s: %w", name, err)
				}
				socket, ok := strings.CutPrefix(address, "unix://")
				if !ok || !filepath.IsAbs(socket) {
					return Plugin{}, model.Errorf(model.Unimplemented,
						"plugin %q: %s does not name a unix socket (unix:///PATH), and skep supports only these", name, path)
				}
				return Plugin{Name: name, Socket: socket}, nil
			}
		}
	}
	return Plugin{}, model.Errorf(model.NotFound, "plugin %q not found: it is not installed on this node, and has no socket in %s",
		name, strings.Join(f.Dirs, ", "))
}

// readAddress returns the address in a .spec or .json file.
func readAddress(path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(io.LimitReader(file, 16<<10))
	if err != nil || filepath.Ext(path) == ".spec" {
		return strings.TrimSpace(string(data)), err
	}
	var spec struct{ Addr string }
	if err := json.Unmarshal(data, &spec); err != nil {
		return "", fmt.Errorf("read %s: %w", path, err)
	}
	return spec.Addr, nil
}

// Lookup returns a plugin that implements t. It asks a legacy plugin for its types.
func (f Finder) Lookup(ctx context.Context, name string, t Type) (Plugin, error) {
	p, err := f.Find(name)
	if err == nil && p.Root == "" {
		p.Types, err = p.activate(ctx)
	}
	if err == nil && !p.Implements(t) {
		err = model.Errorf(model.Invalid, "plugin %q does not implement %s, but %v", name, t, p.Types)
	}
	return p, err
}

// activate performs the handshake, which returns the plugin's types.
func (p Plugin) activate(ctx context.Context) (types []Type, err error) {
	var manifest struct{ Implements []string }
	err = p.Call(ctx, shortTimeout, "Plugin.Activate", struct{}{}, &manifest)
	for _, name := range manifest.Implements {
		types = append(types, Type(strings.ToLower(name)))
	}
	return types, err
}

// Responding returns the plugins that respond within timeout, sorted by name.
func (f Finder) Responding(ctx context.Context, timeout time.Duration) (responding []Plugin) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	all := f.All()
	errs := make([]error, len(all))
	var probes sync.WaitGroup
	for i := range all {
		probes.Go(func() { errs[i] = all[i].probe(ctx) })
	}
	probes.Wait()
	for i, p := range all {
		if errs[i] == nil {
			responding = append(responding, p)
		}
	}
	return responding
}

// probe checks that the plugin responds, and sets the types of a legacy plugin.
func (p *Plugin) probe(ctx context.Context) (err error) {
	switch {
	case p.Root == "":
		p.Types, err = p.activate(ctx)
		return err
	case p.Implements(CSINode) || p.Implements(CSIController):
		return p.Ping(ctx)
	}
	if _, err := p.activate(ctx); !Refused(err) { // the handshake is optional for managed plugins
		return err
	}
	return nil
}

// All returns the running managed plugins and the legacy plugins, sorted by name, without calling them.
func (f Finder) All() []Plugin {
	var all []Plugin
	if f.Managed != nil {
		all = f.Managed.Running()
	}
	for _, dir := range f.Dirs {
		entries, _ := os.ReadDir(dir) // most hosts have none of these directories
		for _, entry := range entries {
			name := entry.Name()
			if !entry.IsDir() {
				name = strings.TrimSuffix(name, filepath.Ext(name))
			}
			if !legacyName.MatchString(name) || slices.ContainsFunc(all, func(p Plugin) bool { return SameName(p.Name, name) }) {
				continue
			}
			if p, err := f.findLegacy(name); err == nil {
				all = append(all, p)
			}
		}
	}
	slices.SortFunc(all, func(a, b Plugin) int { return strings.Compare(a.Name, b.Name) })
	return all
}
