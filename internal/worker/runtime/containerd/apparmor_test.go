package containerd

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// TestDefaultProfile gives the profile to a stand-in for apparmor_parser, so the kernel is not changed.
func TestDefaultProfile(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "apparmor_parser"), []byte("#!/bin/sh\n/bin/cat >"+dir+"/profile\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	e := &Engine{log: slog.New(slog.DiscardHandler)}
	if err := e.ensureProfile(ocispec.DefaultAppArmor); err != nil {
		t.Fatal(err)
	}
	if profile, err := os.ReadFile(dir + "/profile"); err != nil || !strings.Contains(string(profile), "deny network alg,") {
		t.Errorf("the profile allows the kernel's crypto sockets: %s, %v", profile, err)
	}
}
