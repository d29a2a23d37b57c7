package install

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/platform/programs"
)

// TestGoInstall checks that the programs from `go install` can run a service with a published port.
func TestGoInstall(t *testing.T) {
	harness.SkipUnlessFull(t)
	d := harness.NewDaemon(t)
	cache := strings.TrimSpace(harness.Run(t, "go", "env", "GOMODCACHE"))
	revision := strings.TrimSpace(harness.Run(t, "git", "rev-parse", "HEAD"))
	repository, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "gitconfig")
	settings := fmt.Sprintf("[url %q]\n\tinsteadOf = https://github.com/skep-dev/skep\n[safe]\n\tdirectory = *\n", "file://"+repository)
	if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	// The flags are those of the Makefile, so that the dependencies come from the build cache.
	install := exec.Command("go", "install", "-modcacherw", "-trimpath", "-gcflags=all=-dwarf=false", "github.com/skep-dev/skep/cmd/...@"+revision)
	install.Dir = dir
	install.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL="+config, "GOPRIVATE=github.com/skep-dev/skep", "GOFLAGS=", "CGO_ENABLED=0",
		"GOPATH="+filepath.Join(dir, "go"), "GOMODCACHE="+filepath.Join(dir, "go/pkg/mod"), "GOBIN="+filepath.Join(dir, "bin"),
		"GOPROXY=file://"+cache+"/cache/download,"+strings.TrimSpace(harness.Run(t, "go", "env", "GOPROXY")))
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range []string{"skep", programs.Containerd, programs.Shim, programs.Init, programs.Keeper, programs.Router, programs.Git} {
		if _, err := os.Stat(filepath.Join(dir, "bin", name)); err != nil {
			t.Error(err)
		}
	}
	if version := harness.Run(t, filepath.Join(dir, "bin/skep"), "--version"); !strings.Contains(version, revision[:7]) {
		t.Errorf("the version does not name the revision %s: %s", revision, version)
	}
	d.Program = filepath.Join(dir, "bin/skep")
	address, published := harness.FreePort(t), harness.FreePort(t)
	d.Start(t, "--listen-addr", address, "--advertise-addr", address)
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	_, port, _ := strings.Cut(published, ":")
	d.Docker(t, "service", "create", "--quiet", "--no-resolve-image", "--name", "web", "--publish", port+":80", testimage.V1, "serve", ":80")
	harness.Eventually(t, 30*time.Second, "the published port answers", func() error {
		_, err := harness.Try(t, 5*time.Second, "curl", "-sSf", "http://"+published+"/")
		return err
	})
}
