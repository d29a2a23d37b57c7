package plugins

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/api/types/events"
	plugintypes "github.com/moby/moby/api/types/plugin"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/registries"
)

var (
	_ runtime.Plugins = (*Manager)(nil)
	_ plugin.Managed  = (*Manager)(nil)
)

// Config configures a Manager. All fields must be set.
type Config struct {
	// Dir holds a directory for each plugin. State holds their sockets, so its path must be short.
	Dir, State string
	// Runtime returns the command line that runs the OCI runtime with args.
	Runtime func(args ...string) []string
	// Machine returns the host properties that container specs depend on.
	Machine    func() (*ocispec.Machine, error)
	Registries *registries.Client
	// Users describes what uses a plugin, such as "volume data". With active, it leaves out volumes that are not mounted.
	// It must not call the Manager.
	Users func(name string, active bool) []string
	// Go runs f in a goroutine, with a context that ends when the daemon does.
	Go      func(f func(context.Context))
	Publish func(events.Message)
	Log     *slog.Logger
}

// Manager keeps the managed plugins of a node.
type Manager struct {
	cfg     Config
	locks   keyed.Locks   // by id; held for the duration of a change
	changed chan struct{} // has a value when Running may return something else

	mu  sync.Mutex
	all map[string]*entry // by id
}

// entry is a plugin and the state of its process. Manager.mu guards it.
type entry struct {
	record *record // replaced, never modified
	// fault is why an enabled plugin cannot be called; nil while it runs.
	fault error
	// unwatch ends the goroutine that restarts the process; nil if there is none.
	unwatch context.CancelFunc
}

// errStarting is the fault of a plugin that has not been started yet.
var errStarting = errors.New("it is starting")

// failed reports whether the plugin is enabled, and has exited or cannot start.
func (e *entry) failed() bool {
	return e.record.Enabled && e.fault != nil && !errors.Is(e.fault, errStarting)
}

// record is what is kept of a plugin on disk.
type record struct {
	plugintypes.Plugin
	// Release names the subdirectory with its files. An upgrade writes another one, and then switches the record.
	Release  string
	Manifest v1.Descriptor
	// Deployed is set if a service has installed the plugin.
	Deployed *deployment `json:",omitempty"`
}

// The entries of a plugin's directory, beside its release.
const (
	recordFile    = "plugin.json"
	logFile       = "plugin.log"
	propagatedDir = "propagated-mount"
)

// DirName is the name of Config.Dir in a data root.
const DirName = "plugins"

// Open loads the installed plugins. It changes and starts nothing; see Resume.
func Open(cfg Config) (*Manager, error) {
	m := &Manager{cfg: cfg, changed: make(chan struct{}, 1), all: map[string]*entry{}}
	dirs, err := os.ReadDir(cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list plugins: %w", err)
	}
	for _, d := range dirs {
		path := filepath.Join(cfg.Dir, d.Name())
		if strings.HasPrefix(d.Name(), scratchPrefix) {
			continue
		}
		r, err := readRecord(path)
		if err != nil {
			cfg.Log.Error("plugin cannot be loaded: install it again", slog.String("path", path), slog.Any("error", err))
			continue
		}
		m.all[r.ID] = &entry{record: r, fault: errStarting}
	}
	return m, nil
}

func readRecord(dir string) (*record, error) {
	data, err := os.ReadFile(filepath.Join(dir, recordFile))
	if err != nil {
		return nil, err
	}
	r := new(record)
	if err := json.Unmarshal(data, r); err != nil {
		return nil, err
	}
	if r.ID != filepath.Base(dir) || len(r.ID) < shortID || r.Release == "" {
		return nil, errors.New("the record is incomplete")
	}
	return r, nil
}

func writeRecord(dir string, r *record) error {
	data, err := json.Marshal(r)
	if err == nil {
		err = atomicfile.Write(filepath.Join(dir, recordFile), data, 0o600)
	}
	if err != nil {
		return fmt.Errorf("save plugin %s: %w", r.Name, err)
	}
	return nil
}

// save replaces the record of a plugin that the caller has acquired.
func (m *Manager) save(r record) (*record, error) {
	if err := writeRecord(m.dir(&r), &r); err != nil {
		return nil, err
	}
	m.update(r.ID, func(e *entry) { e.record = &r })
	return &r, nil
}

// update changes an entry, if the plugin still exists.
func (m *Manager) update(id string, change func(*entry)) {
	m.mu.Lock()
	if e := m.all[id]; e != nil {
		change(e)
	}
	m.mu.Unlock()
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

// Changed receives a value when a plugin may have started or stopped. It is for one receiver.
func (m *Manager) Changed() <-chan struct{} { return m.changed }

func (m *Manager) dir(r *record) string { return filepath.Join(m.cfg.Dir, r.ID) }

func (m *Manager) releaseDir(r *record) string { return filepath.Join(m.dir(r), r.Release) }

// entries returns copies of all entries, sorted by name.
func (m *Manager) entries() []entry {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []entry
	for e := range maps.Values(m.all) {
		all = append(all, *e)
	}
	slices.SortFunc(all, func(a, b entry) int { return strings.Compare(a.record.Name, b.record.Name) })
	return all
}

func notFound(ref string) error { return model.Errorf(model.NotFound, "plugin %q not found", ref) }

// named returns the plugin with a name or a whole id.
func (m *Manager) named(ref string) (entry, error) {
	name, _ := imagespec.PluginName(ref) // an id is no valid name
	for _, e := range m.entries() {
		if e.record.Name == name || e.record.ID == ref {
			return e, nil
		}
	}
	return entry{}, notFound(ref)
}

// resolve is named that also accepts a prefix of an id.
func (m *Manager) resolve(ref string) (entry, error) {
	if e, err := m.named(ref); err == nil || ref == "" {
		return e, err
	}
	switch found := slices.DeleteFunc(m.entries(), func(e entry) bool { return !strings.HasPrefix(e.record.ID, ref) }); len(found) {
	case 0:
		return entry{}, notFound(ref)
	case 1:
		return found[0], nil
	default:
		return entry{}, model.Errorf(model.Invalid, "multiple plugins found for %q", ref)
	}
}

// acquire waits until no other change of a plugin is in progress, and returns its record.
func (m *Manager) acquire(ctx context.Context, ref string) (_ *record, release func(), _ error) {
	e, err := m.resolve(ref)
	if err != nil {
		return nil, nil, err
	}
	release, err = m.locks.Lock(ctx, e.record.ID)
	if err != nil {
		return nil, nil, err
	}
	e, err = m.named(e.record.ID)
	if err != nil {
		release()
		return nil, nil, notFound(ref)
	}
	return e.record, release, nil
}

// List implements runtime.Plugins. The caller must not modify the slices in the result.
func (m *Manager) List() []plugintypes.Plugin {
	var list []plugintypes.Plugin
	for _, e := range m.entries() {
		list = append(list, e.record.Plugin)
	}
	return list
}

// Inspect implements runtime.Plugins.
func (m *Manager) Inspect(ref string) (plugintypes.Plugin, error) {
	e, err := m.resolve(ref)
	if err != nil {
		return plugintypes.Plugin{}, err
	}
	return e.record.Plugin, nil
}

// Find implements plugin.Managed.
func (m *Manager) Find(name string) (plugin.Plugin, error) {
	e, err := m.named(name)
	switch {
	case err != nil:
		return plugin.Plugin{}, err
	case !e.record.Enabled:
		return plugin.Plugin{}, model.Errorf(model.Precondition, "plugin %s found but disabled: run `docker plugin enable %[1]s`", name)
	case e.fault != nil:
		return plugin.Plugin{}, model.Errorf(model.Unavailable, "plugin %s is not running: %v", name, e.fault)
	}
	return m.endpoint(e.record), nil
}

// Running implements plugin.Managed.
func (m *Manager) Running() []plugin.Plugin {
	var list []plugin.Plugin
	for _, e := range m.entries() {
		if e.record.Enabled && e.fault == nil {
			list = append(list, m.endpoint(e.record))
		}
	}
	return list
}

// Failing returns the names of the enabled plugins that have exited or cannot start.
func (m *Manager) Failing() []string {
	var names []string
	for _, e := range m.entries() {
		if e.failed() {
			names = append(names, e.record.Name)
		}
	}
	return names
}

func (m *Manager) endpoint(r *record) plugin.Plugin {
	p := plugin.Plugin{
		Name: r.Name, Socket: filepath.Join(m.socketDir(r), r.Config.Interface.Socket), Root: filepath.Join(m.releaseDir(r), rootfsDir),
	}
	for _, t := range r.Config.Interface.Types {
		if t.Prefix == "docker" {
			p.Types = append(p.Types, plugin.Type(strings.ToLower(t.Capability)))
		}
	}
	if r.Config.PropagatedMount != "" {
		p.PropagatedMount = filepath.Join("/", r.Config.PropagatedMount)
		p.PropagatedDir = m.propagatedSource(r, p.PropagatedMount)
	}
	return p
}

// propagatedSource returns the host directory of a plugin's propagated mount: the one that its settings bind there, or
// else one in the plugin's directory. The latter wins if it exists, since it may hold the data of volumes.
func (m *Manager) propagatedSource(r *record, destination string) string {
	own := filepath.Join(m.dir(r), propagatedDir)
	for _, d := range r.Settings.Mounts {
		if cmp.Or(d.Type, "bind") != "bind" || d.Source == nil || *d.Source == "" || filepath.Join("/", d.Destination) != destination {
			continue
		}
		if _, err := os.Stat(own); errors.Is(err, fs.ErrNotExist) {
			return *d.Source
		}
	}
	return own
}

func (m *Manager) publish(action events.Action, r *record) {
	m.cfg.Publish(events.Message{
		Type: events.PluginEventType, Action: action, Actor: events.Actor{ID: r.ID, Attributes: map[string]string{"name": r.Name}},
	})
}
