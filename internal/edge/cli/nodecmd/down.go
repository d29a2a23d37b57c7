package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/platform/programs"
)

const (
	// stopGrace is how long a daemon may take to stop before it is killed, and downTimeout bounds the whole command. The
	// longest grace period of the containers is added to both.
	stopGrace   = time.Minute
	downTimeout = 3 * time.Minute
)

func downCommand(a *cmdutil.App) *cobra.Command {
	var dataRoot, execRoot string
	var keep, yes bool
	c := &cobra.Command{
		Use:   "down",
		Short: "Stop the node on this host and all its containers",
		Long: `Stop the node that skep up started, with its tasks and its containerd, and remove its mounts,
bridge and firewall rules, its systemd unit and its docker context. The data is kept: after the next
skep up it is the same node of the same swarm, with its images, volumes and secrets.

With --keep-data=false, the node first leaves its swarm. A manager is demoted first if other
managers remain. The command then deletes everything in the data directory. It first names the
volumes, and asks on a terminal. A script needs --yes.

If you started the daemon with skep daemon, stop it yourself. Then run this command with that
daemon's --data-root and --exec-root to clean up what it left on the host.`,
		Example: `  # Stop the node and keep its data
  skep down

  # Leave the swarm and delete the data
  skep down --keep-data=false

  # Clean up after a daemon that was started by hand
  skep down --data-root /srv/skep --exec-root /run/skep2`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cmdutil.RequireRoot("stopping a node"); err != nil {
				return err
			}
			if !keep && !yes {
				if err := confirmDeletion(a, dataRoot); err != nil {
					return err
				}
			}
			return down(c.Context(), a, dataRoot, execRoot, keep)
		},
	}
	c.Flags().StringVar(&dataRoot, "data-root", daemonconfig.DefaultDataRoot, "data directory of the node, even if skep.yaml sets it")
	c.Flags().StringVar(&execRoot, "exec-root", daemonconfig.DefaultExecRoot, "exec directory of a daemon that skep up did not start")
	c.Flags().BoolVar(&keep, "keep-data", true, "keep images, volumes and the state of the swarm; if false, leave the swarm and delete them")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	return c
}

// confirmDeletion asks before the data of a node is deleted. It reads the volumes from the disk, as the daemon may be
// down.
func confirmDeletion(a *cmdutil.App, dataRoot string) error {
	if !localfile.Exists(dataRoot) {
		return nil
	}
	entries, err := os.ReadDir(filepath.Join(dataRoot, "volumes"))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("list the volumes: %w", err)
	}
	lines := []string{"This deletes everything in " + dataRoot + ": the node's identity, its images, and any state and backups of the swarm."}
	for _, e := range entries {
		if localfile.Exists(filepath.Join(dataRoot, "volumes", e.Name(), "_data")) {
			lines = append(lines, "It deletes the volume "+e.Name()+".")
		}
	}
	_, _ = fmt.Fprintln(a.Err, strings.Join(lines, "\n")) // a failed prompt cannot be reported
	return a.Confirm(false)
}

func down(unlimited context.Context, a *cmdutil.App, dataRoot, execRoot string, keep bool) error {
	ctx, cancel := context.WithTimeout(unlimited, downTimeout)
	defer cancel()
	if localfile.Exists(dataRoot) {
		unlock, err := lockDataRoot(ctx, a, dataRoot)
		if err != nil {
			return err
		}
		defer unlock()
	}
	i, err := readInstalled(dataRoot)
	if errors.Is(err, os.ErrNotExist) && systemdRuns() && dataRoot == daemonconfig.DefaultDataRoot && unitRuns(ctx, packagedUnit) {
		// systemctl started it.
		i, err = installation{
			DataRoot: dataRoot, ExecRoot: execRoot, Host: daemonconfig.DefaultHost, CgroupParent: daemonconfig.DefaultCgroupParent,
			Unit: packagedUnit,
		}, nil
	}
	if errors.Is(err, os.ErrNotExist) {
		return clearStopped(ctx, a, dataRoot, execRoot, keep)
	}
	if err != nil {
		return err
	}
	grace := longestGrace(ctx, i)
	ctx, cancel = context.WithTimeout(unlimited, downTimeout+grace)
	defer cancel()
	if !keep {
		if err := leaveSwarm(ctx, a, i); err != nil {
			return cmdutil.Hint(err, "the node still runs; if the swarm has no quorum any more, run `skep nodes leave --force` first")
		}
	}
	a.Infof("stopping the node and its tasks")
	if grace > stopGrace {
		a.Infof("a container has a grace period of %s, so this can take that long", grace)
	}
	if i.Unit != "" {
		err = stopUnit(ctx, i.Unit)
	} else {
		err = stopProcess(ctx, i, stopGrace+grace)
	}
	if err != nil {
		return err
	}
	release, err := lockIdle(a, i.DataRoot, i.ExecRoot)
	if err != nil {
		return err
	}
	defer release()
	if err := cleanUp(ctx, a, i); err != nil {
		return err
	}
	if err := a.RemoveContext(i.Host); err != nil {
		return err
	}
	if keep {
		a.Infof("the node is stopped; its data is in %s", i.DataRoot)
		return nil
	}
	if err := emptyDir(i.DataRoot); err != nil {
		return err
	}
	a.Infof("the node is stopped and %s is empty", i.DataRoot)
	return nil
}

// clearStopped cleans up after an exited daemon that `skep up` did not start.
func clearStopped(ctx context.Context, a *cmdutil.App, dataRoot, execRoot string, keep bool) error {
	d := daemonconfig.Daemon{DataRoot: dataRoot, ExecRoot: execRoot}
	if err := d.CheckDirs(); err != nil {
		return err
	}
	left, err := process.Select(func(e process.Entry) bool { return helperOf(e, execRoot, dataRoot) })
	if err != nil {
		return err
	}
	emptied := keep || !localfile.Exists(filepath.Join(dataRoot, lockFile)) // directories that are not a daemon's are left alone
	if entries, err := os.ReadDir(execRoot); emptied && len(left) == 0 && (errors.Is(err, os.ErrNotExist) || err == nil && len(entries) == 0) {
		a.Infof("there is no node to stop: %s does not exist, and %s is empty", recordFile(dataRoot), execRoot)
		return nil
	}
	release, err := lockIdle(a, dataRoot, execRoot)
	if err != nil {
		return err
	}
	defer release()
	a.Infof("removing what a stopped daemon left in %s", execRoot)
	if err := cleanUp(ctx, a, installation{
		DataRoot: dataRoot, ExecRoot: execRoot, CgroupParent: daemonconfig.DefaultCgroupParent,
	}); err != nil || keep {
		return err
	}
	return emptyDir(dataRoot)
}

// leaveSwarm takes the node out of its swarm, if it runs and is in one.
func leaveSwarm(ctx context.Context, a *cmdutil.App, i installation) error {
	c, err := i.client()
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // only idle connections
	info, err := c.Info(ctx, client.InfoOptions{})
	if err != nil {
		return nil // the daemon is not running, so it cannot notify its swarm
	}
	s := info.Info.Swarm
	if s.LocalNodeState == swarm.LocalNodeStateInactive || s.LocalNodeState == "" {
		return nil
	}
	a.Infof("leaving the swarm")
	if s.ControlAvailable && s.Managers > 1 {
		if err := demote(ctx, c, s.NodeID); err != nil {
			return err
		}
	}
	force := s.ControlAvailable && s.Managers <= 1 || s.LocalNodeState != swarm.LocalNodeStateActive
	if _, err := c.SwarmLeave(ctx, client.SwarmLeaveOptions{Force: force}); err != nil {
		return fmt.Errorf("leave the swarm: %w", err)
	}
	return nil
}

// demote makes this manager a worker and waits until it is one.
func demote(ctx context.Context, c *client.Client, id string) error {
	if err := deploy.RetryConflict(ctx, func() error {
		n, err := c.NodeInspect(ctx, id, client.NodeInspectOptions{})
		if err != nil {
			return err
		}
		n.Node.Spec.Role = swarm.NodeRoleWorker
		_, err = c.NodeUpdate(ctx, id, client.NodeUpdateOptions{Version: n.Node.Version, Spec: n.Node.Spec})
		return err
	}); err != nil {
		return fmt.Errorf("demote this manager: %w", err)
	}
	for {
		info, err := c.Info(ctx, client.InfoOptions{})
		if err == nil && !info.Info.Swarm.ControlAvailable {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until this manager is a worker: %w", ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// longestGrace returns the longest grace period of the running containers, or zero if the daemon does not respond.
func longestGrace(ctx context.Context, i installation) (longest time.Duration) {
	c, err := i.client()
	if err != nil {
		return 0
	}
	defer c.Close() //nolint:errcheck // only idle connections
	ctx, cancel := context.WithTimeout(ctx, stopGrace/2)
	defer cancel()
	running, _ := c.ContainerList(ctx, client.ContainerListOptions{})
	for _, item := range running.Items {
		found, _ := c.ContainerInspect(ctx, item.ID, client.ContainerInspectOptions{})
		if config := found.Container.Config; config != nil && config.StopTimeout != nil {
			longest = max(longest, time.Duration(*config.StopTimeout)*time.Second)
		}
	}
	return longest
}

// stopProcess ends the background daemon with its tasks, and kills it after a timeout.
func stopProcess(ctx context.Context, i installation, timeout time.Duration) error {
	p, err := i.process()
	if errors.Is(err, process.ErrNotRunning) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := p.Signal(unix.SIGUSR1); err != nil && !errors.Is(err, process.ErrNotRunning) {
		return err
	}
	soft, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if p.Wait(soft) == nil {
		return nil
	}
	return p.Kill(ctx)
}

// awaitInactive waits until a unit's daemon has ended.
func awaitInactive(ctx context.Context, unit string) error {
	soft, cancel := context.WithTimeout(ctx, stopGrace)
	defer cancel()
	for systemctl(soft, "is-active", "--quiet", unit) == nil {
		select {
		case <-soft.Done():
			return nil // systemd's own timeout decides what happens next
		case <-time.After(200 * time.Millisecond):
		}
	}
	return nil
}

// cleanUp stops and removes what a daemon may have left: its containerd, shims and their child processes, plugins,
// networks, mounts, cgroups and sockets.
func cleanUp(ctx context.Context, a *cmdutil.App, i installation) error {
	if err := process.KillAll(ctx, func(e process.Entry) bool { return helperOf(e, i.ExecRoot, i.DataRoot) }); err != nil {
		return fmt.Errorf("end containerd: %w", err)
	}
	plugins, _ := filepath.Glob(filepath.Join(i.ExecRoot, "c", "p", "*", "plugin.pid")) // a daemon that was killed has left them running
	for _, path := range plugins {
		if p, err := process.ReadPIDFile(path); err == nil {
			if err := p.Stop(ctx, 10*time.Second); err != nil {
				return fmt.Errorf("end plugin: %w", err)
			}
		}
	}
	if err := a.ClearNetwork(ctx, i.DataRoot, i.ExecRoot); err != nil {
		return fmt.Errorf("remove networks: %w", err)
	}
	for _, dir := range []string{i.ExecRoot, i.DataRoot} {
		if err := process.UnmountBelow(dir); err != nil {
			return err
		}
	}
	_ = process.RemoveCgroups(i.CgroupParent) // stays while another daemon uses it
	if err := emptyDir(i.ExecRoot); err != nil {
		return err
	}
	if i.Host == "" {
		return nil
	}
	return removeFile(i.socket())
}

// helperOf reports whether a process is a containerd, shim, WireGuard device, DNS helper or router running under one of
// dirs.
func helperOf(e process.Entry, dirs ...string) bool {
	if len(e.Args) == 0 {
		return false
	}
	name := filepath.Base(e.Args[0])
	detached := name == "skep" && len(e.Args) > 1 && (e.Args[1] == WireGuardCommand || e.Args[1] == "keeper") ||
		name == programs.Keeper || name == programs.Router
	if name != programs.Containerd && name != "containerd" && !strings.HasPrefix(name, "containerd-shim") && !detached {
		return false
	}
	for _, arg := range e.Args[1:] {
		if _, value, ok := strings.Cut(arg, "="); ok && strings.HasPrefix(arg, "-") {
			arg = value
		}
		if slices.ContainsFunc(dirs, func(dir string) bool { return strings.HasPrefix(arg, dir+"/") && !inGuest(e.PID, dir) }) {
			return true
		}
	}
	return false
}

// inGuest reports whether a process belongs to another system on this host, such as an LXC guest, in which the same
// path is another directory.
func inGuest(pid int, dir string) bool {
	differs := func(path string) bool {
		theirs, err := os.Stat(fmt.Sprintf("/proc/%d/%s", pid, path))
		ours, missing := os.Stat("/proc/self/" + path)
		return err == nil && (missing != nil || !os.SameFile(theirs, ours))
	}
	return differs("ns/pid") || differs("root"+dir)
}

// emptyDir removes a directory's contents but not the directory, which may be a mount point. The daemon's lock, which
// the caller holds, is removed last so that no daemon starts while data remains.
func emptyDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("empty %s: %w", dir, err)
	}
	for _, e := range entries {
		if e.Name() == lockFile {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
			return fmt.Errorf("empty %s: %w", dir, err)
		}
	}
	if err := removeFile(filepath.Join(dir, lockFile)); err != nil {
		return fmt.Errorf("empty %s: %w", dir, err)
	}
	return nil
}

func removeFile(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", path, err)
	}
	return nil
}
