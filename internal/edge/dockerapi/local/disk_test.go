package local

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSeparateDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	root, dir := t.TempDir(), t.TempDir()
	if size, _ := separateDisk(dir, root); size != 0 {
		t.Errorf("the disk of the data root is reported twice, with %d bytes", size)
	}
	if err := unix.Mount("disk", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Unmount(dir, 0) }()
	if err := os.WriteFile(dir+"/big", make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	if size, free := separateDisk(dir, root); size != 1<<20 || free != 0 {
		t.Errorf("%d of %d bytes are free", free, size)
	}
}
