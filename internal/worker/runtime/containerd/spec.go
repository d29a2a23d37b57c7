package containerd

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/archive"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// spec builds the OCI specification of a container that is about to start.
func (e *Engine) spec(ctx context.Context, oci *ociRuntime, rootfs []rootMount, s *saved) (*specs.Spec, error) {
	m, err := e.machine()
	if err != nil {
		return nil, err
	}
	m.Runtime = oci.Name
	c, err := e.specInput(s)
	if err != nil {
		return nil, err
	}
	c.Join, err = e.namespacesToJoin(s)
	if err != nil {
		return nil, err
	}
	for _, mount := range s.Mounts {
		c.Mounts = append(c.Mounts, mount.Spec())
	}
	if s.HasFiles {
		files, err := e.secrets.Mounts(s.ID)
		if err != nil {
			return nil, err
		}
		c.Mounts = append(c.Mounts, files...)
		// A scratch directory can have other mounts below it.
		slices.SortStableFunc(c.Mounts, func(a, b specs.Mount) int {
			return strings.Count(a.Destination, "/") - strings.Count(b.Destination, "/")
		})
	}
	if err := e.volumes.CreateMountPoints(s.Mounts, c.Mounts); err != nil {
		return nil, err
	}
	for _, name := range []string{netconfig.ResolvFile, netconfig.HostnameFile, netconfig.HostsFile} {
		c.Etc = append(c.Etc, filepath.Join(e.containerDir(cmp.Or(s.Beside, s.ID)), name)) // a debug container has its target's DNS
	}
	accounts, err := e.accountsOf(ctx, s, rootfs)
	if err != nil {
		return nil, err
	}
	spec, err := ocispec.New(c, m, layers(archive.Layers(accounts)))
	if err != nil {
		return nil, err
	}
	if err := e.addRequested(spec, s.Host.DeviceRequests); err != nil {
		return nil, err
	}
	if err := e.ensureProfile(spec.Process.ApparmorProfile); err != nil {
		return nil, err
	}
	if err := oci.filters.annotate(ctx, spec); err != nil {
		e.log.LogAttrs(ctx, slog.LevelWarn, "seccomp filter was not prepared", slog.String("container_id", s.ID), slog.Any("error", err))
	}
	return spec, nil
}

// specInput returns what the specifications of all processes of a container are based on.
func (e *Engine) specInput(s *saved) (c *ocispec.Container, err error) {
	c = &ocispec.Container{
		ID: s.ID, Config: s.network().ConfigWithLinks(e.linkTargets(s)), Host: s.Host, Shm: s.Shm, UserNS: s.UserNS,
		ProcessLabel: s.ProcessLabel, MountLabel: s.MountLabel,
	}
	if s.HasSecretEnv {
		c.SecretEnv, err = e.secrets.Env(s.ID)
	}
	return c, err
}

// execSpec describes the process of an exec.
func (e *Engine) execSpec(req *container.ExecCreateRequest, rootfs []rootMount, s *saved) (*specs.Process, error) {
	m, err := e.machine()
	if err != nil {
		return nil, err
	}
	c, err := e.specInput(s)
	if err != nil {
		return nil, err
	}
	p, err := ocispec.Exec(c, m, layers(archive.Layers(rootfs)), req)
	if err != nil {
		return nil, err
	}
	return p, e.ensureProfile(p.ApparmorProfile)
}
