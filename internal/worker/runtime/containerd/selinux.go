package containerd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/opencontainers/selinux/go-selinux"
	"github.com/opencontainers/selinux/go-selinux/label"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/volumes"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// This file gives containers and their files SELinux labels. Package selinux keeps the set of categories that are in use.

// labelsContainers reports whether new containers get SELinux labels.
func (e *Engine) labelsContainers() bool { return e.settings.Load().SELinux && selinux.GetEnabled() }

// assignLabels chooses the labels of a new container. removeFiles releases them.
func (e *Engine) assignLabels(s *saved) error {
	if !e.labelsContainers() {
		return nil
	}
	m, err := e.machine()
	if err != nil {
		return err
	}
	options, err := ocispec.LabelOptions(s.Host, m)
	if err == nil && len(options) == 0 {
		options, err = e.impliedLabelOptions(s.Host)
	}
	if err != nil {
		return err
	}
	s.ProcessLabel, s.MountLabel, err = label.InitLabels(options)
	if err != nil {
		return model.Wrap(model.Invalid, err, "choose SELinux labels")
	}
	if slices.Contains(options, "disable") {
		return nil
	}
	if s.ProcessLabel == "" {
		return model.Errorf(model.Precondition, "selinux-enabled is set, but the SELinux policy has no contexts/lxc_contexts: "+
			"install a policy for containers")
	}
	if err := selinux.SecurityCheckContext(s.ProcessLabel); err != nil {
		return model.Errorf(model.Invalid, "the SELinux policy of this node does not define the label %s", s.ProcessLabel)
	}
	return nil
}

// impliedLabelOptions returns the label options of a container that has none. A container that shares the processes or
// the memory of the host gets no label, and one that shares those of another container gets that container's.
func (e *Engine) impliedLabelOptions(host *container.HostConfig) ([]string, error) {
	if host.Privileged || host.PidMode.IsHost() || host.IpcMode.IsHost() {
		return selinux.DisableSecOpt(), nil
	}
	var labels []string
	for _, ref := range []string{host.PidMode.Container(), host.IpcMode.Container()} {
		if ref == "" {
			continue
		}
		donor, err := e.find(ref)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "%w", err)
		}
		labels = append(labels, e.view(donor).ProcessLabel)
	}
	switch labels = slices.Compact(labels); {
	case len(labels) == 0:
		return nil, nil
	case len(labels) > 1:
		return nil, model.Errorf(model.Invalid, "the containers of --ipc and --pid have different SELinux labels: name the same container")
	case labels[0] == "":
		return selinux.DisableSecOpt(), nil
	}
	return selinux.DupSecOpt(labels[0])
}

// reserveLabel keeps new containers from getting the categories of a label.
func reserveLabel(processLabel string) {
	if processLabel != "" {
		_ = selinux.ReserveLabelV2(processLabel) // containers may share categories
	}
}

// releaseLabel frees the categories of a container, unless another one has them too.
func (e *Engine) releaseLabel(c *record) {
	level := func(processLabel string) string {
		context, _ := selinux.NewContext(processLabel) // it was valid when it was assigned
		return context["level"]
	}
	own := e.view(c).ProcessLabel
	if own != "" && !slices.ContainsFunc(e.all(), func(other *record) bool {
		return other != c && level(e.view(other).ProcessLabel) == level(own)
	}) {
		selinux.ReleaseLabel(own)
	}
}

// withContext adds a mount label to the options of a mount. It applies to all files there and is not stored.
func withContext(options []string, mountLabel string) []string {
	if mountLabel == "" {
		return options
	}
	return append(slices.Clip(options), label.FormatMountLabel("", mountLabel))
}

// relabel lets a container that is about to start use its files on the host. Volumes and images get the label that all
// containers share; bind mounts are relabelled only with the mode z or Z.
func (e *Engine) relabel(s *saved) error {
	if s.MountLabel == "" {
		return nil
	}
	for _, name := range []string{netconfig.ResolvFile, netconfig.HostnameFile, netconfig.HostsFile} {
		if err := label.Relabel(filepath.Join(e.containerDir(s.ID), name), s.MountLabel, false); err != nil {
			return fmt.Errorf("set SELinux label of %s: %w", name, err)
		}
	}
	for _, m := range s.Mounts {
		if err := e.relabelMount(s, m); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) relabelMount(s *saved, m volumes.Mount) error {
	modes := strings.Split(m.Mode, ",")
	private := slices.Contains(modes, "Z")
	if s.MountLabel == "" || m.HostPath == "" || m.Type == mount.TypeBind && !private && !slices.Contains(modes, "z") {
		return nil
	}
	if private && s.ofTask() {
		if err := e.checkExclusive(s, m); err != nil {
			return err
		}
	}
	source, err := filepath.EvalSymlinks(m.HostPath)
	if err == nil && m.Type == mount.TypeBind && m.Within == "" { // by its own path, because Relabel refuses system directories
		err = label.Relabel(source, s.MountLabel, !private)
	} else if err == nil {
		err = e.relabelInUse(source, s.MountLabel, !private)
	}
	if err != nil && !errors.Is(err, unix.ENOTSUP) { // such as NFS, which has one label for all files
		return model.Errorf(model.Precondition, "set SELinux label of %s: %w", m.HostPath, err)
	}
	return nil
}

// relabelInUse relabels files that other containers may change meanwhile.
func (e *Engine) relabelInUse(source, mountLabel string, shared bool) error {
	f, err := os.OpenFile(source, unix.O_PATH, 0)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // a path only
	pinned, err := safepath.Pin(e.stateDir(mountDir), f)
	if err != nil {
		return err
	}
	err = safepath.Restrict(pinned)
	if err == nil {
		err = label.Relabel(pinned, mountLabel, shared)
	}
	return errors.Join(err, safepath.Unpin(pinned))
}

// checkExclusive refuses to take a mount away from another container that uses it, such as another replica.
func (e *Engine) checkExclusive(s *saved, m volumes.Mount) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, c := range e.containers {
		if id != s.ID && (c.running() || c.starting) &&
			slices.ContainsFunc(c.Mounts, func(other volumes.Mount) bool { return other.HostPath == m.HostPath }) {
			return model.Errorf(model.Conflict, "the SELinux option Z would take %s away from container %s on this node: use z to share it",
				m.HostPath, c.Name)
		}
	}
	return nil
}
