// Package programs locates the executables that a node needs: Skep's helper programs and the distribution's OCI
// runtime. The error for a missing program names it, the directories searched and the command that installs it.
package programs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

// The programs that Skep consists of, besides skep itself.
const (
	Containerd = "skep-containerd"
	Shim       = "containerd-shim-skep-v1"
	Init       = "skep-init"
	Keeper     = "skep-keeper"
	// Router is the HTTPS router. Only nodes that route need it.
	Router = "skep-router"
	// Git follows the branch of a stack, in a container. Only `skep git` needs it.
	Git = "skep-git"
	// Builder builds images. Only builds need it.
	Builder = "skep-buildkit"
)

// Required returns the programs needed to run containers. With an external containerd, Skep's own is not needed.
func Required(foreignContainerd bool) []string {
	if foreignContainerd {
		return []string{Shim, Init}
	}
	return []string{Shim, Init, Containerd}
}

// FindBuilder returns the path of the program that builds images.
func (f Finder) FindBuilder() (string, error) {
	if path := f.find(Builder); path != "" {
		return path, nil
	}
	how := f.Remedy
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Sum != "" {
		how = fmt.Sprintf("To install it: go install %s/buildkit/%s@latest", info.Main.Path, Builder)
	} else if !strings.Contains(how, "package") {
		how = "To build it from Skep's source: make buildkit"
	}
	return "", model.Errorf(model.Precondition, "this node cannot build images, because the program %s is not installed. %s", Builder, how)
}

// Finder finds the programs that are part of Skep. Its zero value finds none.
type Finder struct {
	// Dirs and then Path are searched in order.
	Dirs, Path []string
	// Remedy tells the user how to install a missing program.
	Remedy string
}

// New returns the Finder for a Skep executable. It searches the executable's directory first, because programs
// there were most likely built with it, then the directories that packages install to, and finally path, the value
// of PATH. Relative entries of path are skipped because they depend on the working directory.
func New(executable, path string) Finder {
	own := filepath.Dir(executable)
	f := Finder{Remedy: remedy(own)}
	for _, dir := range []string{
		own, filepath.Join(own, "../lib/skep"), filepath.Join(own, "../libexec/skep"), "/usr/lib/skep", "/usr/libexec/skep",
	} {
		if !slices.Contains(f.Dirs, dir) {
			f.Dirs = append(f.Dirs, dir)
		}
	}
	for _, dir := range filepath.SplitList(path) {
		if filepath.IsAbs(dir) {
			f.Path = append(f.Path, dir)
		}
	}
	return f
}

// Find returns the paths of the named programs, in the same order. The error lists all that are missing.
func (f Finder) Find(names ...string) ([]string, error) {
	var found, missing []string
	for _, name := range names {
		path := f.find(name)
		if path == "" {
			missing = append(missing, name)
		}
		found = append(found, path)
	}
	if len(missing) == 0 {
		return found, nil
	}
	what := "the program " + missing[0] + " is"
	if last := len(missing) - 1; last > 0 {
		what = "the programs " + strings.Join(missing[:last], ", ") + " and " + missing[last] + " are"
	}
	return nil, model.Errorf(model.Precondition, "%s missing, which Skep needs to run containers. Skep looked in %s and PATH. %s",
		what, strings.Join(f.Dirs, ", "), f.Remedy)
}

func (f Finder) find(name string) string {
	for _, dir := range slices.Concat(f.Dirs, f.Path) {
		path := filepath.Join(dir, name)
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode()&0o111 != 0 {
			return path
		}
	}
	return ""
}

// remedy returns instructions for installing Skep's programs alongside the executable in dir.
func remedy(dir string) string {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Sum != "" { // only set by `go install …@…`
		return fmt.Sprintf("To install all programs of Skep: go install %s/cmd/...@%s", info.Main.Path, info.Main.Version)
	}
	if dir == "/usr/bin" {
		for _, m := range managers() {
			if _, err := exec.LookPath(m.program); err == nil && m.again != "" {
				return "To install Skep's package again: " + m.again + " skep"
			}
		}
	}
	return "Put all programs that belong to this skep into one directory: `make build` writes them to bin/, and Skep's archives contain them"
}

// manager is a distribution's package manager.
type manager struct{ program, install, again string }

func managers() []manager {
	return []manager{
		{"apt-get", "apt install", "apt install --reinstall"},
		{"dnf", "dnf install", "dnf reinstall"},
		{"yum", "yum install", "yum reinstall"},
		{"zypper", "zypper install", "zypper install --force"},
		{"pacman", "pacman -S", ""},
		{"apk", "apk add", ""},
	}
}

// InstallCommand returns the command that installs a package of this machine's distribution. The
// package must have the same name everywhere, as crun and runc have.
func InstallCommand(name string) string {
	for _, m := range managers() {
		if _, err := exec.LookPath(m.program); err == nil {
			return m.install + " " + name
		}
	}
	return "the package manager of this machine, with the package " + name
}
