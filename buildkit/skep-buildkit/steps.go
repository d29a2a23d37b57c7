package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/buildkit/executor"
	resourcestypes "github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/identity"
)

// steps runs build steps and leaves no process of a cancelled one. BuildKit tries once to kill it, which fails
// while the OCI runtime still starts it, and then waits for its output to end.
type steps struct {
	executor.Executor

	// parent is the cgroup below which steps run.
	parent string
}

// Run implements [executor.Executor].
func (s *steps) Run(
	ctx context.Context, id string, rootfs executor.Mount, mounts []executor.Mount, process executor.ProcessInfo, started chan<- struct{},
) (resourcestypes.Recorder, error) {
	id = cmp.Or(id, identity.NewID())
	ctx, process.Meta.Hostname = withNetwork(ctx, process.Meta.Hostname)
	cgroup := filepath.Join("/", cmp.Or(process.Meta.CgroupParent, s.parent), "buildkit", id) // as BuildKit names it
	ended := make(chan struct{})
	context.AfterFunc(ctx, func() {
		for {
			select {
			case <-ended:
				return
			case <-time.After(killDelay): // after BuildKit's own try, and as soon as the runtime has made the cgroup
				for _, dir := range hierarchies("/sys/fs/cgroup", cgroup) {
					killAll(dir)
				}
			}
		}
	})
	kills := oomKills()
	recorder, err := s.Executor.Run(ctx, id, rootfs, mounts, process, started)
	close(ended)
	if ctx.Err() != nil {
		err = errors.Join(err, endCgroup("/sys/fs/cgroup", cgroup))
	} else if err != nil && oomKills() > kills { // the victim may be a child, so any exit code can follow
		err = fmt.Errorf("%w%s", err, outOfMemory)
	}
	return recorder, err
}

// outOfMemory ends the error of a step during which the kernel has killed a process.
const outOfMemory = ": during this step, the kernel killed a process on the node for lack of memory"

// oomKills returns how many processes the kernel has killed on this host for lack of memory. The count of a step's own
// cgroup is gone when the step has ended.
func oomKills() (n int) {
	text, _ := os.ReadFile("/proc/vmstat") // without it, no kill is reported
	_, count, _ := strings.Cut(string(text), "\noom_kill ")
	_, _ = fmt.Sscan(count, &n)
	return n
}

const (
	// endTimeout bounds how long the processes of a cancelled step may take to end.
	endTimeout = 10 * time.Second
	// killDelay is the time between two tries to end them.
	killDelay = 20 * time.Millisecond
)

// hierarchies returns where a cgroup may be: in one of cgroup v1's hierarchies, or in v2's.
func hierarchies(root, path string) []string {
	dirs, _ := filepath.Glob(filepath.Join(root, "*") + path) // a constant pattern and an id
	return append(dirs, root+path)
}

// killAll kills what runs in a cgroup. It reports whether the cgroup is there.
func killAll(dir string) bool {
	procs, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	for field := range strings.FieldsSeq(string(procs)) {
		if pid, err := strconv.Atoi(field); err == nil && pid > 0 {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	}
	return err == nil
}

// endCgroup kills what runs in a cgroup, in whichever hierarchies it is, and removes it.
func endCgroup(root, path string) error {
	var errs []error
	for end := time.Now().Add(endTimeout); ; time.Sleep(killDelay) {
		errs = nil
		for _, dir := range hierarchies(root, path) {
			if !killAll(dir) {
				continue // it is gone, or in another hierarchy
			}
			if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, err)
			}
		}
		if len(errs) == 0 || time.Now().After(end) {
			return errors.Join(errs...)
		}
	}
}
