package containerd

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// This file runs containers in user namespaces. Nothing on disk depends on a container's mapping: its root file system and
// its volumes are idmapped while it runs.

// probeRetry is how long a failed probe stays valid. Its cause may be temporary, such as a full disk.
const probeRetry = 5 * time.Minute

// usernsSupport caches the result of userns.Probe.
type usernsSupport struct {
	mu  sync.Mutex // held during the probe
	at  time.Time
	err error
}

// checkUserNS returns why this node cannot run containers in user namespaces, or nil.
func (e *Engine) checkUserNS() error {
	s := &e.usernsSupport
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at.IsZero() || s.err != nil && time.Since(s.at) > probeRetry {
		first := s.at.IsZero()
		s.at, s.err = time.Now(), userns.Probe(e.cfg.Root, e.stateDir(mountDir))
		if first && s.err != nil {
			e.log.Info("this node cannot run containers in user namespaces", slog.Any("error", s.err))
		}
	}
	return s.err
}

// assignUserNS chooses the mapping of a new container. removeFiles releases it.
func (e *Engine) assignUserNS(s *saved) (err error) {
	host, remap := s.Host, e.settings.Load().UserNSRemap
	if host.UsernsMode.IsHost() || host.UsernsMode == "" && remap == "" {
		return nil
	}
	if conflict := usernsConflict(host); conflict != "" {
		return model.Errorf(model.Invalid, "%s is incompatible with user namespaces: %s", conflict, usernsOptOut(s))
	}
	if err := e.checkUserNS(); err != nil {
		return model.Errorf(model.Precondition, "this node cannot run containers in user namespaces: %w", err)
	}
	switch {
	case host.NetworkMode.IsContainer():
		s.UserNS, err = e.donorUserNS(s)
	case host.UsernsMode == "":
		s.UserNS, err = e.idRanges.Remap(remap)
	}
	if err != nil {
		return err
	}
	if s.UserNS.IsZero() {
		s.UserNS, err = e.idRanges.Allocate(s.ID)
		return err
	}
	e.idRanges.Hold(s.ID, s.UserNS)
	return nil
}

// usernsConflict names an option that cannot work in a user namespace, or returns "".
func usernsConflict(host *container.HostConfig) string {
	switch network := host.NetworkMode.ConnectedContainer(); {
	case host.Privileged:
		return "privileged mode"
	case host.NetworkMode.IsHost():
		return "the host's network namespace"
	case host.PidMode.IsHost():
		return "the host's PID namespace"
	case host.IpcMode.IsHost():
		return "the host's IPC namespace"
	case host.PidMode.IsContainer() && host.PidMode.Container() != network:
		return "sharing a container's PID namespace without its network"
	case host.IpcMode.IsContainer() && host.IpcMode.Container() != network:
		return "sharing a container's IPC namespace without its network"
	}
	return ""
}

// usernsOptOut tells the user how to run a container in the host's user namespace.
func usernsOptOut(s *saved) string {
	if s.ofTask() {
		return "to run the service without one, set its label " + containeropt.OptionLabel("userns") + "=host"
	}
	return "to run the container without one, use --userns=host"
}

// donorUserNS returns the mapping of the container whose network s joins. That container's user namespace owns the
// network.
func (e *Engine) donorUserNS(s *saved) (userns.Mapping, error) {
	donor, err := e.find(s.Host.NetworkMode.ConnectedContainer())
	if err != nil {
		return userns.Mapping{}, model.Errorf(model.Invalid, "%w", err)
	}
	d := e.view(donor)
	if d.UserNS.IsZero() {
		return userns.Mapping{}, model.Errorf(model.Invalid, "the network of container %s belongs to the host's user namespace: %s",
			d.Name, usernsOptOut(s))
	}
	return d.UserNS, nil
}

// enterUserNS changes the specification of a container so that it runs in its user namespace, and returns the idmapped
// root file system. The caller must call done when the OCI runtime has created the container.
func (e *Engine) enterUserNS(s *saved, spec *specs.Spec, rootfs []rootMount) (_ []rootMount, done func() error, err error) {
	if s.UserNS.IsZero() {
		return rootfs, func() error { return nil }, nil
	}
	if err := e.ownNetFiles(s); err != nil {
		return nil, nil, err
	}
	ns, err := joinUserNS(s.UserNS, spec)
	if err != nil {
		return nil, nil, err
	}
	stage, err := userns.NewStage(e.stateDir(mountDir), s.UserNS, ns)
	if err != nil {
		return nil, nil, errors.Join(err, ns.Close())
	}
	done = func() error { return errors.Join(stage.Close(), ns.Close()) }
	root, err := stage.Layers(rootfs[0])
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("map root file system: %w", err), done())
	}
	for i := range spec.Mounts {
		if err := stageMount(stage, s, &spec.Mounts[i]); err != nil {
			return nil, nil, errors.Join(err, done())
		}
	}
	return []rootMount{{Type: "bind", Source: root, Options: []string{"bind"}}}, done, nil
}

// joinUserNS adds the user namespace that owns the container's network to spec, and returns it. If the OCI runtime creates
// the network namespace, it also creates the user namespace, and the result only has the same mapping.
func joinUserNS(m userns.Mapping, spec *specs.Spec) (ns *os.File, err error) {
	all := spec.Linux.Namespaces
	network := all[slices.IndexFunc(all, func(n specs.LinuxNamespace) bool { return n.Type == specs.NetworkNamespace })]
	if network.Path == "" {
		spec.Linux.Namespaces = append(all, specs.LinuxNamespace{Type: specs.UserNamespace})
		return userns.New(m)
	}
	ns, err = userns.Owner(m, network.Path)
	if err != nil {
		return nil, err
	}
	spec.Linux.Namespaces = append(all, specs.LinuxNamespace{
		Type: specs.UserNamespace, Path: fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), ns.Fd()),
	})
	return ns, nil
}

// ownNetFiles gives the container's root its hosts, hostname and resolv.conf.
func (e *Engine) ownNetFiles(s *saved) error {
	dir, uid, gid := e.containerDir(s.ID), int(s.UserNS.UID), int(s.UserNS.GID)
	errs := []error{os.Chown(dir, -1, gid)}
	for _, name := range []string{netconfig.ResolvFile, netconfig.HostnameFile, netconfig.HostsFile} {
		errs = append(errs, os.Chown(filepath.Join(dir, name), uid, gid))
	}
	return errors.Join(errs...)
}

// stageMount replaces the source of a mount with one on the stage, if it needs one. Volumes and images are idmapped. Bind
// mounts are not, because that would give the container the rights of the host's root to those files.
func stageMount(stage *userns.Stage, s *saved, m *specs.Mount) (err error) {
	var asked volumes.Mount
	if i := slices.IndexFunc(s.Mounts, func(own volumes.Mount) bool { return own.Destination == m.Destination }); i >= 0 {
		asked = s.Mounts[i]
	}
	has := func(options ...string) bool {
		return slices.ContainsFunc(options, func(o string) bool { return slices.Contains(m.Options, o) })
	}
	switch {
	case m.Type == "overlay":
		m.Source, err = stage.Layers(rootMount{Type: m.Type, Source: m.Source, Options: withContext(m.Options, s.MountLabel)})
		m.Type, m.Options = "bind", []string{"bind", "ro", "rprivate"}
	case asked.Type == mount.TypeVolume || asked.Type == mount.TypeImage:
		m.Source, err = stage.Map(m.Source)
	case asked.Cluster != "":
		source := m.Source
		m.Source, err = stage.Map(source)
		if errors.Is(err, userns.ErrNoIDMap) { // a file server may map the owners itself
			m.Source, err = stage.Expose(source, true)
		}
	case m.Type == "bind" && !has("shared", "rshared", "slave", "rslave"): // the stage would cut propagation
		m.Source, err = stage.Expose(m.Source, has("rbind"))
	}
	if errors.Is(err, userns.ErrNoIDMap) {
		return model.Errorf(model.Precondition, "%s %s cannot be used in a user namespace: %w; %s", asked.Type, asked.Name, err, usernsOptOut(s))
	}
	if err != nil {
		return fmt.Errorf("mount %s: %w", m.Destination, err)
	}
	return nil
}
