package supervise

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/programs"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

// Runtime is the program that makes containers, as the OCI specifies.
type Runtime struct {
	Name    string // crun or runc
	Path    string
	Version string
	// Warnings say why others that are installed were not chosen.
	Warnings []string
	// enter is the shim if the runtime must run without the cgroup2 hierarchy beside v1: the shim
	// starts it so.
	enter string
}

// Choice says which runtimes there are to choose from.
type Choice struct {
	// Name is "crun", "runc" or empty: crun if it works, else runc.
	Name string
	// ForeignContainerd is set when containerd is not Skep's own, which has its own mounts.
	ForeignContainerd bool
	// Programs finds a runtime that was installed with Skep.
	Programs programs.Finder
	// Init is skep-init, which the container for the test runs; Shim is containerd-shim-skep-v1.
	Init, Shim string
	// Scratch is a directory for the files of that container, CgroupParent where its cgroup is.
	Scratch, CgroupParent string
}

// Choose returns the first runtime that can run a container here.
func Choose(ctx context.Context, cfg Choice) (Runtime, error) {
	candidates := []string{"crun", "runc"}
	if cfg.Name != "" {
		candidates = []string{cfg.Name}
	}
	var missing, warnings []string
	for _, name := range candidates {
		paths := installed(cfg.Programs, name)
		if len(paths) == 0 {
			missing = append(missing, fmt.Sprintf("OCI runtime %s is not installed", name))
		}
		for _, path := range paths {
			r := Runtime{Name: name, Path: path, Version: runtimeVersion(ctx, path)}
			if name == "crun" && shim.Hybrid() {
				r.enter = cfg.Shim
			}
			if r.enter != "" && cfg.ForeignContainerd {
				warnings = append(warnings,
					"OCI runtime crun does not work with the cgroup2 hierarchy mounted beside v1 in a containerd that is not Skep's own")
				continue
			}
			if err := tryRuntime(ctx, cfg, r); err != nil {
				warnings = append(warnings, fmt.Sprintf("OCI runtime %s does not work on this machine: %v", name, err))
				continue
			}
			r.Warnings = warnings
			return r, nil
		}
	}
	return Runtime{}, model.Errorf(model.Unavailable, "no OCI runtime works on this machine: %s. To install one: %s",
		strings.Join(append(warnings, missing...), "; "), programs.InstallCommand(candidates[0]))
}

// installed returns the paths of an OCI runtime: the distribution's, which gets its fixes, before one
// that was installed with Skep.
func installed(own programs.Finder, name string) []string {
	var paths []string
	if path, err := exec.LookPath(name); err == nil {
		paths = append(paths, path)
	}
	if path, err := own.Find(name); err == nil && !slices.Contains(paths, path[0]) {
		paths = append(paths, path[0])
	}
	return paths
}

func runtimeVersion(ctx context.Context, path string) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, "--version").Output()
	if err != nil {
		return ""
	}
	first, _, _ := strings.Cut(string(out), "\n")
	words := strings.Fields(first)
	if len(words) == 0 {
		return ""
	}
	return words[len(words)-1]
}

// Command returns the command line that runs the runtime in the mounts it needs.
func (r Runtime) Command(args ...string) []string { return r.wrap(r.Path, args...) }

// InMountNamespace returns the command line for a program that invokes the runtime, and so needs its mounts.
func (r Runtime) InMountNamespace(program string, args ...string) []string {
	return r.wrap(program, args...)
}

// wrap returns a command line that runs a program in those mounts.
func (r Runtime) wrap(program string, args ...string) []string {
	argv := append([]string{program}, args...)
	if r.enter == "" {
		return argv
	}
	return append([]string{r.enter, shim.EnterCommand}, argv...)
}

// RecursiveReadOnly returns nil if kernel and runtime make whole trees of mounts read-only.
func (r Runtime) RecursiveReadOnly() error {
	if err := checks.RecursiveReadOnly(); err != nil {
		return err
	}
	first := map[string][2]int{"crun": {1, 4}, "runc": {1, 1}}[r.Name]
	var have [2]int
	if n, err := fmt.Sscanf(r.Version, "%d.%d", &have[0], &have[1]); err != nil || n < 2 || slices.Compare(have[:], first[:]) < 0 {
		return model.Errorf(model.Precondition, "%s %s does not know the mount option rro, %d.%d does", r.Name, r.Version, first[0], first[1])
	}
	return nil
}
