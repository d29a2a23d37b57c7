package servicecmd

import (
	"archive/tar"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDownloadCrossesAMountPoint(t *testing.T) {
	to := t.TempDir()
	mounted := filepath.Join(to, "data")
	if err := os.Mkdir(mounted, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", mounted, "tmpfs", 0, "size=64k"); err != nil {
		t.Skip("mounting needs root:", err)
	}
	defer unix.Unmount(mounted, unix.MNT_DETACH)
	if err := unpackEntries(t, to,
		&tar.Header{Name: "data", Typeflag: tar.TypeDir, Mode: 0o755},
		&tar.Header{Name: "data/link", Typeflag: tar.TypeSymlink, Linkname: "new/file"},
		&tar.Header{Name: "data/new", Typeflag: tar.TypeDir, Mode: 0o755},
		&tar.Header{Name: "data/new/file", Mode: 0o640},
	); err != nil {
		t.Fatal(err)
	}
	entries, _ := os.ReadDir(mounted)
	if info, err := os.Stat(filepath.Join(mounted, "link")); err != nil || info.Mode() != 0o640 || len(entries) != 2 {
		t.Errorf("the mount has %v: %v, %v", entries, info, err)
	}
}
