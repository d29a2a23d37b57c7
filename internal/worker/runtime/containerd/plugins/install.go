package plugins

import (
	"cmp"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	layers "github.com/containerd/containerd/v2/pkg/archive"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/moby/moby/api/types/events"
	plugintypes "github.com/moby/moby/api/types/plugin"
	"github.com/opencontainers/go-digest"
	specs "github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

const (
	// scratchPrefix marks the directories below Config.Dir that are being written or removed.
	scratchPrefix = "tmp-"
	// A release has the plugin's root file system, and the blobs that a push needs.
	rootfsDir, contentDir = "rootfs", "content"
	configType            = "application/vnd.docker.plugin.v1+json"
)

// draft is a release that is being written, in a directory that can become a plugin's.
type draft struct {
	record
	dir   string
	store content.Store
}

func (m *Manager) newDraft() (*draft, error) {
	id, err := docker.NewContainerID(rand.Reader)
	if err != nil {
		return nil, err
	}
	d := &draft{dir: filepath.Join(m.cfg.Dir, scratchPrefix+id)}
	d.ID, d.Release = id, id[:shortID]
	if err := os.MkdirAll(d.path(""), 0o700); err != nil {
		return nil, err
	}
	d.store, err = local.NewStore(d.path(contentDir))
	if err != nil {
		d.discard()
		return nil, err
	}
	return d, nil
}

func (d *draft) path(name string) string { return filepath.Join(d.dir, d.Release, name) }

// discard removes what is left of a draft.
func (d *draft) discard() { _ = os.RemoveAll(d.dir) } // or the next daemon does

// sync makes the files of a draft durable, so that no record refers to a release that a power loss has cut short.
func (d *draft) sync() error {
	dir, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close())
}

func exists(name string) error { return model.Errorf(model.Exists, "plugin %s already exists", name) }

// add makes a draft a new, disabled plugin.
func (m *Manager) add(ctx context.Context, d *draft, action events.Action) error {
	unlock, err := m.locks.Lock(ctx, "name "+d.Name)
	if err != nil {
		return err
	}
	defer unlock()
	if _, err := m.named(d.Name); err == nil {
		return exists(d.Name)
	}
	r := d.record
	if err := errors.Join(d.sync(), writeRecord(d.dir, &r)); err != nil {
		return err
	}
	if err := os.Rename(d.dir, m.dir(&r)); err != nil {
		return fmt.Errorf("install plugin %s: %w", r.Name, err)
	}
	m.mu.Lock()
	m.all[r.ID] = &entry{record: &r, fault: errStarting}
	m.mu.Unlock()
	m.publish(action, &r)
	return atomicfile.SyncDir(m.cfg.Dir)
}

// replace gives a disabled plugin, which the caller has acquired, the files and settings of a draft.
func (m *Manager) replace(old *record, d *draft) (*record, error) {
	next := d.record
	next.ID, next.Name = old.ID, old.Name
	if err := d.sync(); err != nil {
		return nil, err
	}
	if err := os.Rename(d.path(""), m.releaseDir(&next)); err != nil {
		return nil, fmt.Errorf("upgrade plugin %s: %w", old.Name, err)
	}
	r, err := m.save(next)
	if err != nil {
		return nil, err
	}
	m.publish(events.ActionPull, r)
	return r, os.RemoveAll(m.releaseDir(old))
}

// Install implements runtime.Plugins.
func (m *Manager) Install(ctx context.Context, from runtime.PluginSource, progress func(runtime.Progress)) error {
	name, err := imagespec.PluginName(cmp.Or(from.Name, from.Remote))
	if err != nil {
		return err
	}
	if _, err := m.named(name); err == nil {
		return exists(name)
	}
	d, err := m.pull(ctx, from, progress)
	if err != nil {
		return err
	}
	defer d.discard()
	d.Name = name
	return m.add(ctx, d, events.ActionPull)
}

// Upgrade implements runtime.Plugins.
func (m *Manager) Upgrade(ctx context.Context, ref string, from runtime.PluginSource, progress func(runtime.Progress)) error {
	r, release, err := m.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer release()
	if r.Enabled {
		return model.Errorf(model.Conflict, "plugin must be disabled before upgrading")
	}
	d, err := m.pull(ctx, from, progress)
	if err != nil {
		return err
	}
	defer d.discard()
	if r.Deployed != nil {
		d.Deployed = &deployment{Remote: from.Remote} // its service takes it back to the swarm's version
	}
	for _, setting := range changes(r) {
		if s, err := apply(&d.Config, d.Settings, setting); err == nil {
			d.Settings = s
		} else {
			progress(runtime.Progress{Status: "Dropped a setting: " + err.Error()})
		}
	}
	_, err = m.replace(r, d)
	return err
}

// Create implements runtime.Plugins.
func (m *Manager) Create(ctx context.Context, name string, tar io.Reader) error {
	name, err := imagespec.PluginName(name)
	if err != nil {
		return err
	}
	if _, err := m.named(name); err == nil {
		return exists(name)
	}
	d, err := m.newDraft()
	if err != nil {
		return err
	}
	defer d.discard()
	if err := d.readArchive(ctx, tar); err != nil {
		return model.Wrap(model.Invalid, err, "create plugin "+name)
	}
	if err := d.pack(ctx); err != nil {
		return fmt.Errorf("create plugin %s: %w", name, err)
	}
	d.Name, d.Settings = name, defaults(&d.Config)
	return m.add(ctx, d, events.ActionCreate)
}

// unpack applies a tar archive, which may be compressed, to a directory.
func unpack(ctx context.Context, dir string, tar io.Reader) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	plain, err := archive.Decompress(tar)
	if err != nil {
		return err
	}
	_, err = layers.Apply(ctx, dir, plain)
	return errors.Join(err, plain.Close())
}

// readArchive takes the configuration and the root file system from the archive of `docker plugin create`.
func (d *draft) readArchive(ctx context.Context, tar io.Reader) error {
	dir := d.path("upload")
	if err := unpack(ctx, dir, tar); err != nil {
		return fmt.Errorf("read the archive: %w", err)
	}
	config, root := filepath.Join(dir, "config.json"), filepath.Join(dir, rootfsDir)
	if info, err := os.Lstat(config); err != nil || !info.Mode().IsRegular() || info.Size() > maxMetadata {
		return errors.New("the archive has no file config.json")
	}
	if info, err := os.Lstat(root); err != nil || !info.IsDir() {
		return errors.New("the archive has no directory rootfs")
	}
	text, err := os.ReadFile(config)
	if err == nil {
		err = json.Unmarshal(text, &d.Config)
	}
	if err != nil {
		return fmt.Errorf("read config.json: %w", err)
	}
	return errors.Join(os.Rename(root, d.path(rootfsDir)), os.RemoveAll(dir))
}

// pack writes the layer, the configuration and the manifest of a created plugin.
func (d *draft) pack(ctx context.Context) error {
	diff := digest.Canonical.Digester()
	layer, err := d.writeBlob(ctx, images.MediaTypeDockerSchema2LayerGzip, func(w io.Writer) error {
		zipped, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
		if err != nil {
			return err
		}
		return errors.Join(layers.WriteDiff(ctx, io.MultiWriter(zipped, diff.Hash()), "", d.path(rootfsDir)), zipped.Close())
	})
	if err != nil {
		return err
	}
	d.Config.Rootfs = &plugintypes.RootFS{Type: "layers", DiffIds: []string{diff.Digest().String()}}
	config, err := d.writeBlob(ctx, configType, func(w io.Writer) error { return json.NewEncoder(w).Encode(d.Config) })
	if err != nil {
		return err
	}
	manifest := v1.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: images.MediaTypeDockerSchema2Manifest,
		Config: config, Layers: []v1.Descriptor{layer},
	}
	d.Manifest, err = d.writeBlob(ctx, manifest.MediaType, func(w io.Writer) error { return json.NewEncoder(w).Encode(manifest) })
	return err
}

func (d *draft) writeBlob(ctx context.Context, mediaType string, write func(io.Writer) error) (v1.Descriptor, error) {
	w, err := d.store.Writer(ctx, content.WithRef(mediaType))
	if err != nil {
		return v1.Descriptor{}, err
	}
	defer w.Close() //nolint:errcheck // Commit reports errors
	if err := write(w); err != nil {
		return v1.Descriptor{}, err
	}
	status, err := w.Status()
	if err != nil {
		return v1.Descriptor{}, err
	}
	blob := v1.Descriptor{MediaType: mediaType, Digest: w.Digest(), Size: status.Offset}
	return blob, w.Commit(ctx, blob.Size, blob.Digest)
}
