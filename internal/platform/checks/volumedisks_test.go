package checks

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestVolumeDisks(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	root, dir := t.TempDir(), t.TempDir()
	if err := unix.Mount("disk", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(dir, 0) }()
	synctest.Test(t, func(t *testing.T) {
		want := func(disks *VolumeDisks, dataDir, shortage string) {
			t.Helper()
			disks.Shortage(dir, dataDir)
			synctest.Wait()
			if got := disks.Shortage(dir, dataDir); got != shortage {
				t.Errorf("the shortage is %q, want %q", got, shortage)
			}
		}
		disks := new(VolumeDisks)
		want(disks, root, "") // although it is small
		if err := os.WriteFile(filepath.Join(dir, "big"), make([]byte, 1<<20), 0o600); err != nil {
			t.Fatal(err)
		}
		time.Sleep(diskFresh)
		want(disks, root, "little space is left")
		want(new(VolumeDisks), dir, "") // Space reports the disk of the data directory
	})
	if err := VolumeSpace(dir, root).Probe(t.Context()); err == nil || err.Error() != "little space is left on the disk of "+dir {
		t.Errorf("the check of a full directory of volumes: %v", err)
	}
	if err := VolumeSpace(root, root).Probe(t.Context()); err != nil {
		t.Error(err)
	}
}
