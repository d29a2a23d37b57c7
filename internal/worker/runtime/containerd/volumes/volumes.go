package volumes

import (
	"cmp"
	"context"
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
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/volume"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/hostfs"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/records"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

var _ runtime.Volumes = (*Store)(nil)

// Config configures a Store. All fields must be set.
type Config struct {
	// Dir holds a directory for each volume, called as the volume is, with its files in "_data".
	Dir string
	// Records are of the kind that Records returns.
	Records *records.Bucket
	// Users returns the ids of the containers that mount a volume, sorted. It must not call the Store.
	Users func(name string) []string
	// Running reports whether a container other than except mounts a volume and runs, or is being started.
	// It returns true if that is unknown. It must not call the Store.
	Running func(name, except string) bool
	// Publish publishes an event.
	Publish func(events.Message)
	// RecursiveReadOnly returns nil if a mount can be made read-only with all that is mounted below it.
	RecursiveReadOnly func() error
	// Docker redirects the bind mounts of Docker's directories.
	Docker hostfs.Docker
	// Plugins finds volume plugins.
	Plugins plugin.Finder
	Log     *slog.Logger
}

// Records is the kind of a volume's record. One that is lost leaves a volume without labels.
func Records() records.Kind {
	return records.Kind{Name: "volumes", Lost: func(folder fs.FileInfo) any {
		if folder.Name() == transfersDir {
			return nil
		}
		return lost(folder.Name(), folder.ModTime())
	}}
}

// Store keeps the volumes of a node. It implements runtime.Volumes.
type Store struct {
	cfg Config

	mu     sync.Mutex // held while Config.Users is asked
	all    map[string]*record
	claims map[string][]string   // the containers that are being created or started, by volume
	busy   map[string]*operation // by volume
	// leftBehind has the directories of volumes that were not moved with the data root, by volume.
	leftBehind map[string]string

	lookup lookup

	identifying sync.Mutex  // held while the id of a volume is read or made
	filling     keyed.Locks // by volume

	transferring keyed.Locks // by transfer and volume
	undone       sync.Map    // the IDs of the transfers that were undone
	senders      sync.Map    // the connected *treecopy.Sender of a volume, by its new ID
	received     sync.Map    // a receivedRound, by the directory of the copy

	imports localCopies

	sealed chan struct{} // has a value when a standby was sealed

	afterWrite func() error // nil except in tests
}

// record is what is kept of a volume on disk. It does not change.
type record struct {
	Name    string
	Created time.Time
	Labels  map[string]string
	// Options are without passwords on disk if a task brought them.
	Options map[string]string
	// Driver is the name of the volume's plugin, and Scope is what that reports. Both are empty for a local volume.
	Driver, Scope string `json:",omitempty"`
}

func lost(name string, created time.Time) *record {
	v := &record{Name: name, Created: created.UTC()}
	if docker.IsContainerID(name) { // such names are generated
		v.Labels = map[string]string{anonymousLabel: ""}
	}
	return v
}

// Open returns the volumes that are on record.
func Open(cfg Config) (*Store, error) {
	s := &Store{
		cfg: cfg, all: map[string]*record{}, claims: map[string][]string{}, busy: map[string]*operation{},
		leftBehind: map[string]string{}, lookup: resolve, sealed: make(chan struct{}, 1),
	}
	if err := os.MkdirAll(cfg.Dir, 0o711); err != nil {
		return nil, fmt.Errorf("make directory of volumes: %w", err)
	}
	if err := os.RemoveAll(filepath.Join(cfg.Dir, scratchDir)); err != nil {
		cfg.Log.Warn("temporary files of backups not removed", slog.Any("error", err))
	}
	if err := s.removeExpiredImports(); err != nil {
		cfg.Log.Warn("copies of unfinished imports not removed", slog.Any("error", err))
	}
	s.fillBallast()
	err := cfg.Records.Load(func(name string, decode func(any) error) error {
		v := &record{}
		if decode(v) != nil {
			v = lost(name, time.Now())
		}
		s.all[name] = v
		return nil
	})
	return s, err
}

func (s *Store) dir(name string) string { return filepath.Join(s.cfg.Dir, name) }

func (s *Store) get(name string) *record {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[name]
}

func (s *Store) describe(v *record) *volume.Volume {
	return &volume.Volume{
		Name: v.Name, Driver: v.driver(), Scope: cmp.Or(v.Scope, "local"), Mountpoint: s.data(v.Name),
		CreatedAt: v.Created.Format(time.RFC3339), Labels: maps.Clone(v.Labels), Options: maps.Clone(docker.HidePasswords(v.Options)),
	}
}

func (s *Store) publish(action events.Action, name string) { s.publishOf(action, &record{Name: name}) }

func (s *Store) publishOf(action events.Action, v *record) {
	s.cfg.Publish(events.Message{
		Type: events.VolumeEventType, Action: action,
		Actor: events.Actor{ID: v.Name, Attributes: map[string]string{"driver": v.driver()}},
	})
}

// CreateVolume implements runtime.Volumes.
func (s *Store) CreateVolume(ctx context.Context, req volume.CreateRequest) (*volume.Volume, error) {
	v, warning, err := s.ensure(ctx, req, false, pluginCreateTime)
	if err != nil {
		return nil, err
	}
	if warning != "" {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "volume exists with other options", slog.String("volume", v.Name),
			slog.String("warning", warning))
	}
	return s.describe(v), nil
}

// create makes a local volume, or returns the one that has the name and a warning if it is not what was asked
// for. The passwords of a task's volumes belong to the swarm and are not written to disk.
func (s *Store) create(req volume.CreateRequest, ofTask bool) (_ *record, warning string, err error) {
	if err := docker.CheckVolumeOptions(req.DriverOpts); err != nil {
		return nil, "", err
	}
	if req.Name == "" {
		req, err = anonymous(req)
		if err != nil {
			return nil, "", err
		}
	} else if err := docker.ValidateVolumeName(req.Name); err != nil {
		return nil, "", err
	}
	v := &record{Name: req.Name, Created: time.Now().UTC(), Labels: maps.Clone(req.Labels), Options: maps.Clone(req.DriverOpts)}
	s.mu.Lock()
	if have := s.all[req.Name]; have != nil {
		s.mu.Unlock()
		if len(req.DriverOpts) > 0 && !same(have.Options, req.DriverOpts) {
			warning = fmt.Sprintf("volume %s exists already and keeps its options: to change them, "+
				"remove it on this node first with `docker volume rm %s`", v.Name, v.Name)
		}
		return have, warning, nil
	}
	dir := s.data(v.Name)
	if mountable(v.Options) {
		dir = s.dir(v.Name)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil { // before others find the volume, and take its data for missing
		s.mu.Unlock()
		return nil, "", fmt.Errorf("create volume %s: %w", v.Name, err)
	}
	s.all[req.Name] = v
	s.mu.Unlock()
	if ofTask && ofProject(v.Labels) && !v.external() {
		err = s.markUnwritten(v.Name)
	}
	if err == nil {
		kept := *v
		if ofTask {
			kept.Options = docker.HidePasswords(v.Options)
		}
		err = s.cfg.Records.Put(v.Name, &kept)
	}
	if err != nil {
		s.mu.Lock()
		delete(s.all, v.Name)
		s.mu.Unlock()
		return nil, "", fmt.Errorf("create volume %s: %w", v.Name, err)
	}
	s.publish(events.ActionCreate, v.Name)
	return v, "", nil
}

// InspectVolume implements runtime.Volumes.
func (s *Store) InspectVolume(ctx context.Context, name string) (*volume.Volume, error) {
	v, err := s.find(ctx, name)
	if err != nil {
		return nil, err
	}
	out := s.describe(v)
	if v.Driver != "" {
		out.Status = s.status(ctx, v)
	}
	return out, nil
}

// ListVolumes implements runtime.Volumes.
func (s *Store) ListVolumes(ctx context.Context) ([]*volume.Volume, error) {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.all))
	s.mu.Unlock()
	all = s.withUnrecorded(ctx, all)
	slices.SortFunc(all, func(a, b *record) int { return strings.Compare(a.Name, b.Name) })
	out := make([]*volume.Volume, len(all))
	for i, v := range all {
		out[i] = s.describe(v)
	}
	return out, nil
}

// RemoveVolume implements runtime.Volumes.
func (s *Store) RemoveVolume(ctx context.Context, name string, force bool) error {
	if v, err := s.find(ctx, name); err == nil && v.Driver != "" {
		return s.removeInPlugin(ctx, v, force)
	}
	if err := s.checkRemovable(name, force); err != nil {
		return err
	}
	s.mu.Lock()
	v := s.all[name]
	users := s.users(name)
	if v != nil && len(users) == 0 {
		delete(s.all, name)
	}
	s.mu.Unlock()
	switch {
	case v == nil && force:
		return nil
	case v == nil:
		return docker.NoSuchVolume(name)
	case len(users) > 0:
		return model.Errorf(model.Conflict, "remove %s: volume is in use - %v", name, users)
	}
	if err := s.cfg.Records.Delete(name); err != nil {
		return err
	}
	if err := s.removeDir(ctx, name); err != nil {
		return err
	}
	s.publish(events.ActionDestroy, name)
	return nil
}

// PruneVolumes implements runtime.Volumes. Volumes with options or of plugins stay: what they hold is elsewhere.
func (s *Store) PruneVolumes(ctx context.Context, opts runtime.PruneOptions) ([]string, uint64, error) {
	s.mu.Lock()
	var names []string
	for name, v := range s.all {
		_, anonymous := v.Labels[anonymousLabel]
		if (opts.All || anonymous) && v.Driver == "" && len(v.Options) == 0 &&
			docker.Prunable(opts, v.Created, v.Labels) && len(s.users(name)) == 0 {
			names = append(names, name)
		}
	}
	s.mu.Unlock()
	names = slices.DeleteFunc(names, s.spared)
	slices.Sort(names)
	var removed []string
	var freed uint64
	var errs []error
	for _, name := range names {
		size, err := walkSize(ctx, s.dir(name), length)
		if err != nil {
			size = 0 // it is removed all the same
		}
		if err := s.RemoveVolume(ctx, name, true); err != nil {
			errs = append(errs, err)
			continue
		}
		removed, freed = append(removed, name), freed+uint64(size)
	}
	return removed, freed, errors.Join(errs...)
}

// VolumeUsage implements runtime.Volumes. The size is -1 where it cannot be known, which
// Docker's client shows as such.
func (s *Store) VolumeUsage(ctx context.Context, name string) (int64, int, error) {
	v, err := s.find(ctx, name)
	if err != nil {
		return 0, 0, err
	}
	s.mu.Lock()
	users := len(s.users(name))
	s.mu.Unlock()
	if v.external() { // its server may not answer
		return -1, users, nil
	}
	size, err := walkSize(ctx, s.dir(name), length)
	if err != nil {
		s.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "size of volume is not known", slog.String("volume", name), slog.Any("error", err))
		size = -1
	}
	return size, users, nil
}

// walkSize sums the sizes of the regular files under dir, except in the skipped directories. Files with several links
// count once.
func walkSize(ctx context.Context, dir string, size func(*unix.Stat_t) int64, skipped ...string) (int64, error) {
	var n int64
	seen := map[uint64]bool{}
	err := safepath.Walk(ctx, dir, func(e *safepath.Entry) error {
		if e.Is(unix.S_IFDIR) && slices.Contains(skipped, filepath.Join(dir, e.Path)) {
			return fs.SkipDir
		}
		if e.Is(unix.S_IFREG) && !seen[e.Stat.Ino] {
			n += size(&e.Stat)
			if e.Stat.Nlink > 1 {
				seen[e.Stat.Ino] = true
			}
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		return n, nil
	}
	return n, err
}

func length(st *unix.Stat_t) int64 { return st.Size }
