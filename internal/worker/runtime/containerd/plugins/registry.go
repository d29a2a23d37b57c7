package plugins

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/v2/core/content"
	ctdimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	ctddocker "github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/plugins/content/local"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	plugintypes "github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/registry"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
)

// maxMetadata bounds a manifest or a configuration.
const maxMetadata = 8 << 20

// forRegistry prepares a context for requests about a plugin. Docker Hub issues separate tokens for plugins.
func forRegistry(ctx context.Context, named reference.Named, actions string) context.Context {
	ctx = remotes.WithMediaTypeKeyPrefix(ctx, configType, "plugin")
	return ctddocker.WithScope(ctx, "repository(plugin):"+reference.Path(named)+":"+actions)
}

// remote is a plugin in a registry.
type remote struct {
	named    reference.Named
	fetcher  remotes.Fetcher
	target   v1.Descriptor // of manifest
	manifest v1.Manifest
	config   plugintypes.Config
}

func remoteRef(ref string) (reference.Named, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "invalid reference format: %w", err)
	}
	return reference.TagNameOnly(named), nil
}

// open reads the manifest and the configuration of a plugin.
func (m *Manager) open(ctx context.Context, named reference.Named, auth *registry.AuthConfig) (_ *remote, err error) {
	r := &remote{named: named}
	resolver := m.cfg.Registries.Resolver(ctx, named, auth)
	_, r.target, err = resolver.Resolve(ctx, named.String())
	if err != nil {
		return nil, err
	}
	r.fetcher, err = resolver.Fetcher(ctx, named.String())
	if err != nil {
		return nil, err
	}
	if ctdimages.IsIndexType(r.target.MediaType) {
		var index v1.Index
		if err := r.readJSON(ctx, r.target, &index); err != nil {
			return nil, err
		}
		i := slices.IndexFunc(index.Manifests, func(d v1.Descriptor) bool { return d.Platform == nil || platforms.Default().Match(*d.Platform) })
		if i < 0 {
			return nil, model.Errorf(model.Invalid, "%s is not available for %s", reference.FamiliarString(named), platforms.DefaultString())
		}
		r.target = index.Manifests[i]
	}
	if err := r.readJSON(ctx, r.target, &r.manifest); err != nil {
		return nil, err
	}
	if r.manifest.Config.MediaType != configType {
		return nil, model.Errorf(model.Invalid, "%s is not a plugin: its configuration has the type %q", reference.FamiliarString(named),
			r.manifest.Config.MediaType)
	}
	return r, r.readJSON(ctx, r.manifest.Config, &r.config)
}

// readJSON fetches a small blob and verifies its digest.
func (r *remote) readJSON(ctx context.Context, d v1.Descriptor, into any) error {
	if err := d.Digest.Validate(); err != nil {
		return err
	}
	body, err := r.fetcher.Fetch(ctx, d)
	if err != nil {
		return err
	}
	defer body.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(io.LimitReader(body, maxMetadata))
	if err != nil {
		return err
	}
	if d.Digest.Algorithm().FromBytes(data) != d.Digest {
		return fmt.Errorf("the registry returned other content for %s", d.Digest)
	}
	return json.Unmarshal(data, into)
}

// Privileges implements runtime.Plugins.
func (m *Manager) Privileges(ctx context.Context, ref string, auth *registry.AuthConfig) (plugintypes.Privileges, error) {
	named, err := remoteRef(ref)
	if err != nil {
		return nil, err
	}
	r, err := m.open(forRegistry(ctx, named, "pull"), named, auth)
	if err != nil {
		return nil, images.RegistryError(named, err)
	}
	return privileges(&r.config), nil
}

// pull downloads and unpacks a plugin. The draft has default settings and no name; the caller must discard it.
func (m *Manager) pull(ctx context.Context, from runtime.PluginSource, progress func(runtime.Progress)) (*draft, error) {
	named, err := remoteRef(from.Remote)
	if err != nil {
		return nil, err
	}
	ctx = forRegistry(ctx, named, "pull")
	r, err := m.open(ctx, named, from.Auth)
	if err != nil {
		return nil, images.RegistryError(named, err)
	}
	if err := checkPrivileges(&r.config, from.Privileges); err != nil {
		return nil, err
	}
	d, err := m.newDraft()
	if err != nil {
		return nil, err
	}
	d.Config, d.Settings, d.Manifest, d.PluginReference = r.config, defaults(&r.config), r.target, named.String()
	progress(runtime.Progress{Status: "Pulling from " + reference.Path(named)})
	if err := d.download(ctx, r, progress); err != nil {
		d.discard()
		return nil, images.RegistryError(named, err)
	}
	progress(runtime.Progress{Status: "Digest: " + r.target.Digest.String()})
	return d, nil
}

func (d *draft) download(ctx context.Context, r *remote, progress func(runtime.Progress)) error {
	for _, blob := range append([]v1.Descriptor{r.target, r.manifest.Config}, r.manifest.Layers...) {
		if err := blob.Digest.Validate(); err != nil {
			return err
		}
		if err := remotes.Fetch(ctx, d.store, r.fetcher, blob); err != nil && !errdefs.IsAlreadyExists(err) {
			return err
		}
	}
	for _, layer := range r.manifest.Layers {
		blob, err := d.store.ReaderAt(ctx, layer)
		if err != nil {
			return err
		}
		if err := errors.Join(unpack(ctx, d.path(rootfsDir), content.NewReader(blob)), blob.Close()); err != nil {
			return fmt.Errorf("unpack layer %s: %w", layer.Digest, err)
		}
		progress(runtime.Progress{ID: layer.Digest.Encoded()[:shortID], Status: "Complete"})
	}
	return nil
}

// Push implements runtime.Plugins.
func (m *Manager) Push(ctx context.Context, ref string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	e, err := m.resolve(ref)
	if err != nil {
		return err
	}
	r := e.record
	named, err := remoteRef(r.Name)
	if err != nil {
		return err
	}
	store, err := local.NewStore(filepath.Join(m.releaseDir(r), contentDir))
	if err != nil {
		return err
	}
	ctx = forRegistry(ctx, named, "pull,push")
	progress(runtime.Progress{Status: fmt.Sprintf("The push refers to repository [%s]", named.Name())})
	pusher, err := m.cfg.Registries.Resolver(ctx, named, auth).Pusher(ctx, named.String()+"@"+r.Manifest.Digest.String())
	if err == nil {
		err = remotes.PushContent(ctx, pusher, r.Manifest, store, nil, platforms.All, nil)
	}
	if err != nil {
		return images.PushError(named, err)
	}
	m.publish(events.ActionPush, r)
	tag := named.String()[len(named.Name())+1:]
	progress(runtime.Progress{Status: fmt.Sprintf("%s: digest: %s size: %d", tag, r.Manifest.Digest, r.Manifest.Size)})
	progress(runtime.Progress{Aux: map[string]any{"Tag": tag, "Digest": r.Manifest.Digest.String(), "Size": r.Manifest.Size}})
	return nil
}
