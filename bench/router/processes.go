package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/process"
)

// start starts a program on the given CPUs. Its output goes to the file NAME.out in the working directory.
func (b *bench) start(name string, cpus unix.CPUSet, program string, args ...string) (*exec.Cmd, error) {
	out, err := process.OpenLog(filepath.Join(b.work, name+".out"))
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr, cmd.Dir, cmd.Env = out, out, b.work, []string{"HOME=" + b.work}
	runtime.LockOSThread() // the program inherits this thread's CPUs
	defer runtime.UnlockOSThread()
	if err := unix.SchedSetaffinity(0, &cpus); err != nil {
		return nil, err
	}
	defer unix.SchedSetaffinity(0, &b.otherCPUs)
	return cmd, cmd.Start()
}

func stop(cmd *exec.Cmd) {
	defer time.AfterFunc(15*time.Second, func() { cmd.Process.Kill() }).Stop()
	cmd.Process.Signal(syscall.SIGTERM)
	cmd.Wait()
}

// pinSelf keeps this process off the CPU of the proxies.
func (b *bench) pinSelf() error {
	threads, err := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if err := unix.SchedSetaffinity(id, &b.otherCPUs); err != nil {
			return err
		}
	}
	runtime.GOMAXPROCS(b.otherCPUs.Count())
	return err
}

// family returns a process followed by its children.
func family(pid int) []int {
	pids := []int{pid}
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		stat, _ := os.ReadFile(file)
		var child, parent int
		var state string
		fmt.Sscan(string(stat), &child)
		fmt.Sscan(string(stat[strings.LastIndexByte(string(stat), ')')+1:]), &state, &parent)
		if parent == pid {
			pids = append(pids, child)
		}
	}
	return pids
}

// cpuTime returns the CPU time of processes, in user and kernel mode.
func cpuTime(pids []int) (total time.Duration) {
	for _, pid := range pids {
		var t unix.Timespec
		if unix.ClockGettime(int32(^pid<<3|2), &t) == nil { // the clock of clock_getcpuclockid
			total += time.Duration(t.Nano())
		}
	}
	return total
}

// megabytes returns the proportional set size of processes.
func megabytes(pids []int) (total float64) {
	for _, pid := range pids {
		text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		_, rest, _ := strings.Cut(string(text), "\nPss:")
		var kibibytes float64
		fmt.Sscan(rest, &kibibytes)
		total += kibibytes * 1024 / 1e6
	}
	return total
}
