package containerd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/startable"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/images"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/quota"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/seed"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// rootMount is one mount that makes up a container's root file system.
type rootMount = mount.Mount

// gcRoot keeps a snapshot from containerd's garbage collection, from its first moment on.
const gcRoot = "containerd.io/gc.root"

// Create implements runtime.Containers.
func (e *Engine) Create(ctx context.Context, opts runtime.CreateOptions) (_ string, _ []string, err error) {
	start := time.Now()
	defer e.answer("create", start, &err)
	ctx, done, err := e.step(ctx)
	if err != nil {
		return "", nil, err
	}
	defer done()
	img, err := e.images.Resolve(ctx, opts.Config.Image)
	if err != nil {
		return "", nil, err
	}
	if err := img.For(opts.Config.Image, opts.Platform); err != nil {
		return "", nil, err
	}
	if err := img.Runs(opts.Config.Image); err != nil {
		return "", nil, err
	}
	if err := img.Is(opts.Config.Image, opts.Digest); err != nil {
		return "", nil, err
	}
	host := &container.HostConfig{}
	if opts.HostConfig != nil {
		*host = *opts.HostConfig
	}
	cfg := docker.Merge(opts.Config, &img.Config.Config)
	if opts.Beside != "" {
		target, err := e.runningDonor(opts.Beside)
		if err != nil {
			return "", nil, err
		}
		if target.locked {
			return "", nil, errLockedContainer(target.ID)
		}
		configureDebug(cfg, host, opts.Config, &target)
	}
	warnings, err := e.validate(cfg, host, opts)
	if err != nil {
		return "", nil, err
	}
	if _, err := e.runtimes.find(ctx, host.Runtime); err != nil {
		warnings = append(warnings, err.Error())
	}
	networks, err := netconfig.ParseRequest(host.NetworkMode, opts.Networking)
	if err != nil {
		return "", nil, err
	}
	links, err := networks.TakeLinks(host, e.findNetwork)
	if err != nil {
		return "", nil, err
	}
	id, name, err := e.reserve(opts.Name)
	if err != nil {
		return "", nil, err
	}
	seeds, files := seed.Take(opts.Files, volumespec.SeedDir)
	c := newRecord(saved{
		ID: id, Name: name, Created: time.Now().UTC(), ImageID: img.ID, Config: cfg, Host: host,
		Status: container.StateCreated, HasFiles: len(files)+len(opts.SecretEnv) > 0, HasSecretEnv: len(opts.SecretEnv) > 0,
		Attachments: networks.Attachments, Links: links, Beside: opts.Beside,
	})
	if cfg.Hostname == "" {
		cfg.Hostname = id[:12]
		if host.NetworkMode.IsHost() || host.UTSMode.IsHost() {
			if name, err := os.Hostname(); err == nil {
				cfg.Hostname = name
			}
		}
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, e.rollbackCreate(context.WithoutCancel(ctx), c))
		}
	}()
	if err := e.assignUserNS(&c.saved); err != nil {
		return "", nil, err
	}
	if err := e.assignLabels(&c.saved); err != nil {
		return "", nil, err
	}
	c.rootfs, err = e.prepareRoot(ctx, id, cfg.Image, img)
	if err != nil {
		return "", nil, err
	}
	if err := limitRoot(c); err != nil {
		if c.ofTask() || model.KindOf(err) != model.Precondition {
			return "", nil, err
		}
		warnings = append(warnings, err.Error()+". Storage-opt discarded.") // as with other limits that the machine lacks
	}
	if err := createDockerEnv(c.rootfs); err != nil {
		return "", nil, err
	}
	lookupUser := func() (specs.User, error) { return ocispec.LookupUser(layers(archive.Layers(c.rootfs)), cfg.User, nil) }
	if opts.OnRoot != nil {
		user, err := lookupUser()
		if err == nil && user.UID == 0 {
			err = opts.OnRoot()
		}
		if err != nil {
			return "", nil, err
		}
	}
	if err := os.MkdirAll(e.containerDir(id), 0o710); err != nil {
		return "", nil, fmt.Errorf("make container directory: %w", err)
	}
	defer e.volumes.Release(context.WithoutCancel(ctx), id) // the record holds them by then; a rollback runs later and may remove them
	c.Mounts, c.Anon, err = e.volumes.Mounts(ctx, volumes.Request{
		Container: id, Config: cfg, Host: host, Rootfs: c.rootfs, Journal: e.volumeJournal(id), MountsOf: e.mountsOf,
		Image: func(ctx context.Context, ref string) (*volumes.Image, error) {
			return e.mountedImage(ctx, id, ref, opts.Mounted[ref])
		},
		Relabel: opts.Relabel, Within: opts.Within, User: lookupUser, Seeds: seeds,
		OnlyTop: opts.OnlyTop, MountTimeout: mountTimeoutFor(&c.saved), Warn: func(text string) { warnings = append(warnings, text) },
	})
	if err != nil {
		return "", nil, err
	}
	for i, m := range c.Mounts {
		c.Mounts[i].Cluster = opts.ClusterVolumes[m.Destination]
	}
	warnings = append(warnings, e.mountWarnings(c.Mounts)...)
	if c.HasFiles {
		if err := e.writeFiles(c, files, opts.SecretEnv, lookupUser); err != nil {
			return "", nil, err
		}
	}
	if err := e.save(c.saved); err != nil {
		return "", nil, err
	}
	if len(c.Anon) > 0 {
		if err := os.Remove(e.volumeJournal(id)); err != nil {
			return "", nil, fmt.Errorf("finish container: %w", err)
		}
	}
	e.mu.Lock()
	e.containers[id] = c
	e.mu.Unlock()
	e.emit(c, events.ActionCreate)
	return id, warnings, nil
}

// prepareRoot creates a container's root file system from an image, which it unpacks first if necessary.
func (e *Engine) prepareRoot(ctx context.Context, id, ref string, img *images.Image) ([]rootMount, error) {
	snap := e.client.SnapshotService(snapshotter)
	keep := snapshots.WithLabels(map[string]string{gcRoot: time.Now().UTC().Format(time.RFC3339)})
	rootfs, err := snap.Prepare(ctx, id, img.Chain, keep)
	if errdefs.IsNotFound(err) {
		if err := e.images.EnsureUnpacked(ctx, ref, img); err != nil {
			return nil, err
		}
		rootfs, err = snap.Prepare(ctx, id, img.Chain, keep)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare root file system from image %s: %w", ref, err)
	}
	return rootfs, nil
}

// mountWarnings warns about shared mounts whose propagation from the container to the host will not work.
func (e *Engine) mountWarnings(mounts []volumes.Mount) []string {
	var out []string
	for _, m := range mounts {
		if strings.HasSuffix(string(m.Propagation), "shared") && e.own != nil && e.own.Isolated() {
			out = append(out, "What the container mounts below "+m.Destination+" does not reach this machine, "+
				"whose containerd was started by an older Skep: reboot the machine")
		}
	}
	return out
}

// volumeJournal is the file that lists the anonymous volumes of a container that is being created. Its
// record lists them afterwards.
func (e *Engine) volumeJournal(id string) string {
	return filepath.Join(e.containerDir(id), "new-volumes")
}

// reserve chooses an id and takes the name.
func (e *Engine) reserve(name string) (string, string, error) {
	id, err := docker.NewContainerID(rand.Reader)
	if err != nil {
		return "", "", err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	name = strings.TrimPrefix(name, "/")
	if name == "" {
		name, err = docker.GenerateName(rand.Reader, e.index.HasName)
	} else {
		err = docker.ValidateName(name)
	}
	if err != nil {
		return "", "", err
	}
	return id, name, e.index.Add(id, name)
}

// rollbackCreate undoes a failed Create.
func (e *Engine) rollbackCreate(ctx context.Context, c *record) error {
	var errs []error
	for _, v := range c.Anon { // first, as removeFiles removes their list
		errs = append(errs, e.RemoveVolume(ctx, v, true))
	}
	errs = append(errs, e.removeFiles(ctx, c))
	e.mu.Lock()
	e.index.Remove(c.id)
	e.mu.Unlock()
	return errors.Join(errs...)
}

// removeFiles removes a container's file system, its other files and its record.
func (e *Engine) removeFiles(ctx context.Context, c *record) error {
	var errs []error
	if err := e.removeRoot(ctx, c.id, c.Limited); err != nil {
		errs = append(errs, fmt.Errorf("remove root file system: %w", err))
	}
	if err := e.secrets.Remove(c.id); err != nil {
		errs = append(errs, err)
	}
	if err := os.RemoveAll(e.containerDir(c.id)); err != nil {
		errs = append(errs, fmt.Errorf("remove container directory: %w", err))
	}
	if err := e.records.Delete(c.id); err != nil {
		errs = append(errs, err)
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	e.idRanges.Release(c.id)
	e.releaseLabel(c)
	return nil
}

// validate rejects invalid configurations and fills in the defaults of host.
func (e *Engine) validate(cfg *container.Config, host *container.HostConfig, opts runtime.CreateOptions) ([]string, error) {
	if len(docker.Argv(cfg)) == 0 {
		return nil, model.Errorf(model.Invalid, "no command specified")
	}
	if err := startable.CheckDirectory(cfg.WorkingDir); err != nil {
		return nil, err
	}
	if cfg.WorkingDir != "" {
		cfg.WorkingDir = path.Clean(cfg.WorkingDir)
	}
	if cfg.StopSignal != "" {
		if _, err := docker.ParseSignal(cfg.StopSignal); err != nil {
			return nil, err
		}
	}
	for _, env := range cfg.Env {
		if err := startable.CheckVariable(env); err != nil {
			return nil, err
		}
	}
	if h := cfg.Healthcheck; h != nil {
		for _, d := range []struct {
			name  string
			value time.Duration
		}{{"Interval", h.Interval}, {"Timeout", h.Timeout}, {"StartPeriod", h.StartPeriod}, {"StartInterval", h.StartInterval}} {
			if d.value != 0 && d.value < container.MinimumDuration {
				return nil, model.Errorf(model.Invalid, "%s in Healthcheck cannot be less than %s", d.name, container.MinimumDuration)
			}
		}
		if h.Retries < 0 {
			return nil, model.Errorf(model.Invalid, "Retries in Healthcheck cannot be negative")
		}
	}
	if err := container.ValidateRestartPolicy(host.RestartPolicy); err != nil {
		return nil, model.Wrap(model.Invalid, err, "check restart policy")
	}
	if host.AutoRemove && !host.RestartPolicy.IsNone() {
		return nil, model.Errorf(model.Invalid, "can't create 'AutoRemove' container with restart policy")
	}
	if err := docker.CheckHost(host); err != nil {
		return nil, err
	}
	host.LogConfig = docker.WithLogDefaults(host.LogConfig, e.settings.Load().Log)
	if err := e.checkLogPlugin(host.LogConfig); err != nil {
		return nil, err
	}
	if _, err := logOptions(host.LogConfig); err != nil {
		return nil, err
	}
	networks, err := netconfig.ParseRequest(host.NetworkMode, opts.Networking)
	if err != nil {
		return nil, err
	}
	if len(networks.Overlays) > 0 && e.cfg.Network == nil {
		return nil, model.Errorf(model.NotFound, "network %s not found", networks.Overlays[0].Name)
	}
	if _, err := runtimeName(host.Runtime); err != nil {
		return nil, err
	}
	if !host.UsernsMode.Valid() && host.UsernsMode != containeropt.UserNSAuto {
		return nil, model.Errorf(model.Invalid, "invalid user namespace or isolation mode")
	}
	m, err := e.machine()
	if err != nil {
		return nil, err
	}
	if p := host.PidsLimit; p != nil && *p <= 0 {
		host.PidsLimit = nil
	}
	warnings, err := ocispec.CompleteLimits(host, m)
	if err != nil {
		return nil, err
	}
	if err := e.resolveDonors(host); err != nil {
		return nil, err
	}
	if _, err := quota.Size(host.StorageOpt); err != nil {
		return nil, err
	}
	if host.ShmSize == 0 {
		host.ShmSize = cmp.Or(e.settings.Load().ShmSize, 64<<20)
	}
	if host.ShmSize < 0 {
		return nil, model.Errorf(model.Invalid, "SHM size can not be less than 0")
	}
	if host.NetworkMode == "" {
		host.NetworkMode = "bridge"
	}
	host.Binds = slices.Clone(host.Binds)
	if err := ocispec.CheckSecurity(host, m); err != nil {
		return nil, err
	}
	return warnings, nil
}
