package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kubernetes-csi/csi-test/v5/pkg/sanity"
)

// TestSanity runs the conformance suite of Kubernetes, so that the tests of Skep do not rely on a wrong driver.
func TestSanity(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("loop devices need root")
	}
	dir := t.TempDir()
	socket := filepath.Join(dir, "csi.sock")
	d := &driver{dir: t.TempDir(), node: "n1"}
	served := make(chan error, 1)
	go func() { served <- d.serve(t.Context(), socket) }()
	t.Cleanup(func() {
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	config := sanity.NewTestConfig()
	config.Address, config.TestVolumeSize = "unix://"+socket, defaultSize
	config.TargetPath, config.StagingPath = filepath.Join(dir, "target"), filepath.Join(dir, "staging")
	sanity.Test(t, config)
}
