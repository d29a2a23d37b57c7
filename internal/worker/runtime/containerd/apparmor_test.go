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
	profile, err := os.ReadFile(dir + "/profile")
	for _, rule := range []string{
		"profile docker-default ", "deny network alg,", "deny network vsock,",
		"signal (send,receive) peer=docker-default//&unconfined,", "ptrace (trace,tracedby,read,readby) peer=docker-default//&unconfined,",
	} {
		if !strings.Contains(string(profile), rule) {
			t.Errorf("the profile lacks %q: %s, %v", rule, profile, err)
		}
	}
}
