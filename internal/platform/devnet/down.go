package devnet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/platform/programs"
)

// Kill sends SIGKILL to a node's daemon; its containers keep running. If everything is set, it simulates a power
// loss: containerd, shims and containers are killed too, and all volatile state is removed.
func (s *Swarm) Kill(ctx context.Context, name string, everything bool) error {
	unlock, err := s.cfg.lock(ctx, s.Name)
	if err != nil {
		return err
	}
	defer unlock()
	n, err := s.Node(name)
	if err != nil {
		return err
	}
	p, err := process.ReadPIDFile(n.pidFile())
	switch {
	case err == nil:
		if err := p.Kill(ctx); err != nil {
			return fmt.Errorf("kill node %s: %w", name, err)
		}
	case !errors.Is(err, process.ErrNotRunning):
		return err
	case !everything:
		return model.Errorf(model.Precondition, "node %s is not running", name)
	}
	if !everything {
		return nil
	}
	return s.wipe(ctx, n)
}

// wipe kills every process of a node and removes what a reboot would remove.
func (s *Swarm) wipe(ctx context.Context, n Node) error {
	if err := process.KillAll(ctx, s.owns(n)); err != nil {
		return fmt.Errorf("end processes of %s: %w", n.Name, err)
	}
	if err := process.UnmountBelow(n.Dir); err != nil {
		return err
	}
	if err := removeNetNS(n.NetNS); err != nil {
		return err
	}
	if err := process.RemoveTree(n.ExecRoot()); err != nil {
		return fmt.Errorf("remove the runtime files of %s: %w", n.Name, err)
	}
	return s.removeCgroups(ctx, n)
}

// exitTimeout is how long the threads of a killed process may take to leave its cgroup on a busy machine.
const exitTimeout = time.Minute

// removeCgroups removes the cgroups of a node whose processes were killed.
func (s *Swarm) removeCgroups(ctx context.Context, n Node) error {
	for end := time.Now().Add(exitTimeout); ; {
		err := process.RemoveCgroups(s.cgroup() + "/" + n.Name)
		if !errors.Is(err, syscall.EBUSY) || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}

// owns returns a predicate that matches a node's processes: its daemon, those in its network namespace
// (containerd, shims), those in its cgroups (containers) and its routers.
func (s *Swarm) owns(n Node) func(process.Entry) bool {
	inode := netnsInode(n.NetNS)
	daemon, _ := process.ReadPIDFile(n.pidFile()) // it may have none
	cgroup := s.cgroup() + "/" + n.Name
	return func(e process.Entry) bool {
		if inode != 0 && e.NetNS == inode || e.Process == daemon {
			return true
		}
		if len(e.Args) == 2 && filepath.Base(e.Args[0]) == programs.Router && strings.HasPrefix(e.Args[1], n.ExecRoot()+"/") {
			return true
		}
		return slices.ContainsFunc(e.Cgroups, func(c string) bool { return c == cgroup || strings.HasPrefix(c, cgroup+"/") })
	}
}

// Down removes a swarm's processes, mounts, namespaces, cgroups and files. It is idempotent, and also cleans up
// after an interrupted Up or Down.
func Down(ctx context.Context, cfg Config, name string) error {
	unlock, err := cfg.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	s, err := Open(cfg, name)
	if err != nil && model.KindOf(err) != model.NotFound {
		return err
	}
	if err == nil {
		for _, n := range s.Nodes {
			if err := s.wipe(ctx, n); err != nil {
				return err
			}
		}
		if err := removeNetNS(s.bridgeNS()); err != nil {
			return err
		}
		if err := process.RemoveCgroups(s.cgroup()); err != nil {
			return err
		}
	}
	for _, dir := range []string{cfg.dir(name), cfg.runDir(name)} {
		if err := process.RemoveTree(dir); err != nil {
			return fmt.Errorf("remove dev swarm %s: %w", name, err)
		}
	}
	_ = process.RemoveCgroups("/skep-dev") // stays while other swarms use it
	_ = os.Remove(filepath.Join(cfg.Dir, "."+name+".lock"))
	return nil
}
