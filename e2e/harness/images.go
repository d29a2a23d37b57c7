package harness

import (
	"context"
	"debug/elf"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// shared holds the test program and images. The first test that needs them builds them, which takes seconds.
var shared struct {
	once sync.Once
	dir  string
	err  error
}

func sharedFile(t *testing.T, name string) string {
	t.Helper()
	shared.once.Do(func() {
		shared.dir, shared.err = os.MkdirTemp("", "skep-e2e") //nolint:usetesting // it serves longer than this test
		if shared.err != nil {
			return
		}
		ctx := context.Background() // the files outlive this test
		shared.err = errors.Join(
			os.Chmod(shared.dir, 0o755),
			testimage.Build(ctx, filepath.Join(shared.dir, "testapp")),
			testimage.Write(ctx, filepath.Join(shared.dir, "images.tar")),
		)
	})
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	return filepath.Join(shared.dir, name)
}

// TestApp returns the program of the test images, for use outside of containers.
func TestApp(t *testing.T) string {
	t.Helper()
	return sharedFile(t, "testapp")
}

// Images returns the archive of the test images. In a virtual machine, which cannot build it, that is GuestImages.
func Images(t *testing.T) string {
	t.Helper()
	if _, err := os.Stat(GuestImages); err == nil {
		return GuestImages
	}
	return sharedFile(t, "images.tar")
}

// GuestImages is the path of the image archive in a virtual machine.
const GuestImages = "/skep/images.tar"

// BuildContext writes a Dockerfile and returns its directory.
func BuildContext(t *testing.T, dockerfile string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte(dockerfile), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// DynamicLoader returns the dynamic loader of a program, which the test image lacks, or "" for a static program.
func DynamicLoader(t *testing.T, program string) string {
	t.Helper()
	f, err := elf.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			path, err := io.ReadAll(p.Open())
			if err != nil {
				t.Fatal(err)
			}
			return strings.TrimRight(string(path), "\x00")
		}
	}
	return ""
}

// NodesWithImage returns the nodes that have an image.
func (s *Swarm) NodesWithImage(t *testing.T, ref string) []string {
	t.Helper()
	var names []string
	for _, n := range s.Nodes {
		out, err := s.TryDocker(t, 20*time.Second, n.Name, "images", "-q", "--no-trunc", "--filter", "label=ref="+ref)
		if err == nil && strings.TrimSpace(out) != "" {
			names = append(names, n.Name)
		}
	}
	return names
}
