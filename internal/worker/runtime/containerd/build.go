package containerd

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"

	"github.com/containerd/containerd/v2/pkg/apparmor"
	apibuild "github.com/moby/moby/api/types/build"

	"github.com/skep-dev/skep/internal/platform/dataroot"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/build"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/supervise"
)

var _ runtime.Builder = (*Engine)(nil)

// newBuilder returns what builds images on this engine's containerd.
func newBuilder(e *Engine, address string) *build.Builder {
	return build.New(build.Config{
		Program: e.cfg.Programs.FindBuilder,
		Dir:     filepath.Join(e.cfg.Root, "buildkit"), State: e.stateDir(buildDir),
		Containerd: address, Namespace: e.cfg.Namespace, Snapshotter: snapshotter,
		Runtime: e.buildRuntime, CgroupParent: e.cfg.CgroupParent, AppArmor: e.buildProfile,
		HostGateway: e.buildGateway,
		Proxies:     func() []string { return e.settings.Load().Registries.Proxies.Environment() },
		Network:     e.cfg.Network, Name: e.images.Built, Registry: e.registries.Machines, Log: e.log,
	})
}

// buildRuntime returns the OCI runtime of build steps.
func (e *Engine) buildRuntime(ctx context.Context) (supervise.Runtime, error) {
	oci, err := e.runtimes.current(ctx)
	if err != nil {
		return supervise.Runtime{}, err
	}
	return oci.Runtime, nil
}

// buildGateway returns the single address that host-gateway resolves to in builds; zero selects the default.
func (e *Engine) buildGateway() netip.Addr {
	for _, a := range e.settings.Load().HostGateways {
		if a.Is4() || len(e.settings.Load().HostGateways) == 1 {
			return a
		}
	}
	return netip.Addr{}
}

// buildProfile returns the AppArmor profile of build steps, and makes sure that the kernel has it.
func (e *Engine) buildProfile() (string, error) {
	if !apparmor.HostSupports() {
		return "", nil
	}
	return ocispec.DefaultAppArmor, e.ensureProfile(ocispec.DefaultAppArmor)
}

// Build implements runtime.Builder.
func (e *Engine) Build(w http.ResponseWriter, r *http.Request, path string) error {
	if err := e.boot.await(r.Context()); err != nil {
		return err
	}
	return e.builder.Serve(w, r, path)
}

// BuildFiles implements runtime.Builder.
func (e *Engine) BuildFiles(key string) []string { return e.builder.Files().List(key) }

// LayerUsage implements runtime.ImageCleaner.
func (e *Engine) LayerUsage(ctx context.Context) (runtime.LayerUsage, error) {
	u, err := e.images.LayerUsage(ctx)
	u.BuildCache += dataroot.NewSizer(e.builder.Files().Dir).Size(ctx, ".")
	return u, err
}

// BuildCache implements runtime.Builder.
func (e *Engine) BuildCache(ctx context.Context) ([]apibuild.CacheRecord, error) {
	cache, err := e.builder.Cache(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the build cache: %w", err)
	}
	return cache, nil
}
