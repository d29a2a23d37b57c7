package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/gc"
	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/client/llb/sourceresolver"
	buildkitconfig "github.com/moby/buildkit/cmd/buildkitd/config"
	"github.com/moby/buildkit/executor/oci"
	"github.com/moby/buildkit/executor/resources"
	"github.com/moby/buildkit/executor/runcexecutor"
	"github.com/moby/buildkit/exporter"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	commonexptypes "github.com/moby/buildkit/exporter/exptypes"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/snapshot/containerd"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/source"
	"github.com/moby/buildkit/source/containerimage"
	sourcehttp "github.com/moby/buildkit/source/http"
	"github.com/moby/buildkit/util/archutil"
	"github.com/moby/buildkit/util/disk"
	"github.com/moby/buildkit/util/leaseutil"
	"github.com/moby/buildkit/util/resolver"
	"github.com/moby/buildkit/version"
	"github.com/moby/buildkit/worker/base"
	"github.com/moby/buildkit/worker/label"
)

// worker is BuildKit's on the node's containerd. It differs from BuildKit's own where Docker's does: images of
// the node come before those of registries, and the exporter "moby" puts results among them.
type worker struct {
	*base.Worker

	flushes *flushes
}

// exporterMoby is what buildx calls the node's own images.
const exporterMoby = "moby"

// danglingName is the repository of images without a name: worker/runtime/containerd/images shows them as such.
const danglingName = "dangling.skep.invalid/image"

// ownerLabel marks the leases of builds, which hold the cache: the daemon deletes others when it starts.
const ownerLabel = "skep.builder"

func newWorker(ctx context.Context, cfg *config, d *daemon, uploads *uploads) (*worker, error) {
	c, err := ctd.New(cfg.Containerd, ctd.WithDefaultNamespace(cfg.Namespace), ctd.WithTimeout(20*time.Second))
	if err != nil {
		return nil, fmt.Errorf("connect to containerd at %s: %w", cfg.Containerd, err)
	}
	id, err := base.ID(cfg.Root)
	if err != nil {
		return nil, fmt.Errorf("read the builder's id: %w", err)
	}
	held := leaseutil.WithNamespace(ownLeases{c.LeasesService()}, cfg.Namespace)
	records, flushes, err := openRecords(ctx, cfg.Root, held)
	if err != nil {
		return nil, fmt.Errorf("open the cache's records: %w", err)
	}
	monitor, err := resources.NewMonitor()
	if err != nil {
		return nil, fmt.Errorf("watch build steps: %w", err)
	}
	if err := monitor.Close(); err != nil { // disables sampling: the resource usage of steps is not reported
		return nil, err
	}
	if err := adaptToRuntime(ctx, cfg.Runtime); err != nil {
		return nil, err
	}
	hostname, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	nets := networks(d)
	runc, err := runcexecutor.New(runcexecutor.Opt{
		Root: filepath.Join(cfg.State, "steps"), CommandCandidates: []string{cfg.Runtime}, DefaultCgroupParent: cfg.CgroupParent,
		ProcessMode: oci.ProcessSandbox, ApparmorProfile: cfg.AppArmor, ResourceMonitor: monitor,
	}, nets)
	if err != nil {
		return nil, fmt.Errorf("prepare for build steps: %w", err)
	}
	labels := map[string]string{
		label.Executor: "oci", label.Snapshotter: cfg.Snapshotter, label.Hostname: hostname,
		label.Network: "bridge", label.ContainerdNamespace: cfg.Namespace,
	}
	if cfg.AppArmor != "" {
		labels[label.ApparmorProfile] = cfg.AppArmor
	}
	if cfg.HostGateway != "" { // for --add-host NAME:host-gateway
		labels["org.mobyproject.buildkit.worker.moby.host-gateway-ip"] = cfg.HostGateway
	}
	blobs := containerd.NewContentStore(keptSources{c.ContentStore(), c.ImageService()}, cfg.Namespace)
	made, err := base.NewWorker(ctx, base.WorkerOpt{
		ID: id, Root: cfg.Root,
		Labels:    labels,
		Platforms: archutil.SupportedPlatforms(true), GCPolicy: limits(cfg.Root),
		BuildkitVersion:  client.BuildkitVersion{Package: version.Package, Version: version.Version, Revision: version.Revision},
		NetworkProviders: nets, Executor: &steps{runc, cfg.CgroupParent},
		Snapshotter:  containerd.NewSnapshotter(cfg.Snapshotter, durableLayers{c.SnapshotService(cfg.Snapshotter)}, cfg.Namespace, nil),
		ContentStore: blobs, Applier: c.DiffService(), Differ: c.DiffService(),
		ImageStore: nodeImages{c.ImageService(), d}, RegistryHosts: d.registry,
		LeaseManager: held, GarbageCollect: collect(held), MetadataStore: records, MountPoolRoot: filepath.Join(cfg.State, "mounts"),
		UseCommonSnapshotIDs: true,
	})
	if err != nil {
		return nil, fmt.Errorf("open the cache: %w", err)
	}
	made.SourceManager.Register(localFirst{made.ImageSource})
	files, err := sourcehttp.NewSource(sourcehttp.Opt{CacheAccessor: made.CacheMgr, Transport: uploads})
	if err != nil {
		return nil, err
	}
	made.SourceManager.Register(files)
	if made.GitSource == nil {
		made.SourceManager.Register(noGit{made.HTTPSource})
	}
	return &worker{made, flushes}, nil
}

// noGit refuses git repositories on a node without the program that fetches them.
type noGit struct{ source.Source }

func (noGit) Schemes() []string { return []string{"git"} }

func (noGit) Identifier(string, string, map[string]string, *pb.Platform) (source.Identifier, error) {
	return nil, errors.New("this node cannot fetch git repositories, because the program git is not installed on it")
}

// limits are BuildKit's default rules for the cache, with a smaller share of the disk: a node is not mainly a builder.
func limits(root string) []client.PruneInfo {
	size, err := disk.GetDiskStat(root)
	if err != nil {
		return nil // it was there a moment ago
	}
	var out []client.PruneInfo
	share := buildkitconfig.GCConfig{
		GCReservedSpace: buildkitconfig.DiskSpace{Bytes: 1e9},
		GCMaxUsedSpace:  buildkitconfig.DiskSpace{Percentage: 10},
		GCMinFreeSpace:  buildkitconfig.DiskSpace{Percentage: 20},
	}
	for _, rule := range buildkitconfig.DefaultGCPolicy(share, size) {
		out = append(out, client.PruneInfo{
			Filter: rule.Filters, All: rule.All, KeepDuration: rule.KeepDuration.Duration,
			ReservedSpace: rule.ReservedSpace.AsBytes(size), MaxUsedSpace: rule.MaxUsedSpace.AsBytes(size),
			MinFreeSpace: rule.MinFreeSpace.AsBytes(size),
		})
	}
	return out
}

// ownLeases marks leases as those of builds.
type ownLeases struct{ leases.Manager }

func (o ownLeases) Create(ctx context.Context, opts ...leases.Opt) (leases.Lease, error) {
	return o.Manager.Create(ctx, append(opts, func(l *leases.Lease) error {
		l.Labels = maps.Clone(l.Labels)
		if l.Labels == nil {
			l.Labels = map[string]string{}
		}
		l.Labels[ownerLabel] = "true"
		return nil
	})...)
}

// collect has containerd remove what nothing refers to, which it does when a lease is deleted.
func collect(held *leaseutil.Manager) func(context.Context) (gc.Stats, error) {
	return func(ctx context.Context) (gc.Stats, error) {
		l, err := held.Create(ctx, leases.WithRandomID(), leases.WithExpiration(time.Hour))
		if err != nil {
			return nil, err
		}
		return nil, held.Delete(ctx, l, leases.SynchronousDelete)
	}
}

// Exporter implements BuildKit's worker.
func (w *worker) Exporter(name string, sm *session.Manager) (exporter.Exporter, error) {
	if name != exporterMoby && name != client.ExporterImage {
		return w.Worker.Exporter(name, sm)
	}
	e, err := w.Worker.Exporter(client.ExporterImage, sm)
	return nodeExporter{e}, err
}

// nodeExporter puts results among the node's images, ready to be run.
type nodeExporter struct{ exporter.Exporter }

func (e nodeExporter) Resolve(ctx context.Context, id int, attrs map[string]string) (exporter.ExporterInstance, error) {
	attrs = maps.Clone(attrs)
	if attrs == nil {
		attrs = map[string]string{}
	}
	names, err := completeNames(attrs[string(exptypes.OptKeyName)])
	if err != nil {
		return nil, err
	}
	attrs[string(exptypes.OptKeyName)] = names
	if _, ok := attrs[string(exptypes.OptKeyUnpack)]; !ok {
		attrs[string(exptypes.OptKeyUnpack)] = "true"
	}
	// The default level takes twice as long for layers that are 4 % smaller. Reproducible builds keep it, and so their digests.
	if !slices.ContainsFunc([]string{"compression", "compression-level", string(commonexptypes.OptKeySourceDateEpoch)}, func(key string) bool {
		return attrs[key] != ""
	}) {
		attrs["compression-level"] = "4"
	}
	attrs[string(exptypes.OptKeyDanglingPrefix)] = danglingName
	attrs[string(exptypes.OptKeyDanglingEmptyOnly)] = "true"
	return e.Exporter.Resolve(ctx, id, attrs)
}

// completeNames returns names, separated by commas, as the node's images have them: with registry and tag.
func completeNames(list string) (string, error) {
	if list == "" {
		return "", nil
	}
	var out []string
	for name := range strings.SplitSeq(list, ",") {
		named, err := parseName(name)
		if err != nil {
			return "", err
		}
		out = append(out, named.String())
	}
	return strings.Join(out, ","), nil
}

// parseName reads a name that a result is to get.
func parseName(name string) (reference.Named, error) {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil, fmt.Errorf("invalid tag %q: %w", name, err)
	}
	if _, ok := named.(reference.Canonical); ok {
		return nil, fmt.Errorf("invalid tag %q: a tag cannot contain a digest", name)
	}
	return reference.TagNameOnly(named), nil
}

// ResolveSourceMetadata implements BuildKit's worker. As with Docker, registries are asked only for images that
// the node lacks, unless the build says --pull.
func (w *worker) ResolveSourceMetadata(
	ctx context.Context, op *pb.SourceOp, opt sourceresolver.Opt, sm *session.Manager, job solver.JobContext,
) (*sourceresolver.MetaResponse, error) {
	image := sourceresolver.ResolveImageOpt{}
	if opt.ImageOpt != nil {
		image = *opt.ImageOpt
	}
	if !strings.HasPrefix(op.GetIdentifier(), "docker-image://") ||
		image.ResolveMode != "" && image.ResolveMode != pb.AttrImageResolveModeDefault {
		return w.Worker.ResolveSourceMetadata(ctx, op, opt, sm, job)
	}
	image.ResolveMode, opt.ImageOpt = pb.AttrImageResolveModePreferLocal, &image
	found, err := w.Worker.ResolveSourceMetadata(ctx, op, opt, sm, job)
	if errdefs.IsNotFound(err) { // the node may have it for another platform only
		image.ResolveMode = pb.AttrImageResolveModeForcePull
		if pulled, again := w.Worker.ResolveSourceMetadata(ctx, op, opt, sm, job); again == nil {
			return pulled, nil
		}
	}
	return found, err
}

// localFirst prefers the node's images to those of registries where a build does not say --pull.
type localFirst struct{ *containerimage.Source }

func (l localFirst) Identifier(scheme, ref string, attrs map[string]string, platform *pb.Platform) (source.Identifier, error) {
	id, err := l.Source.Identifier(scheme, ref, attrs, platform)
	if image, ok := id.(*containerimage.ImageIdentifier); ok && err == nil && image.ResolveMode == resolver.ResolveModeDefault {
		image.ResolveMode = resolver.ResolveModePreferLocal
	}
	return id, err
}
