package hostfs

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFindAndLocal(t *testing.T) {
	dir := t.TempDir()
	if err := errors.Join(os.WriteFile(dir+"/file", nil, 0o600), unix.Mknod(dir+"/socket", unix.S_IFSOCK|0o600, 0)); err != nil {
		t.Fatal(err)
	}
	paths := []string{dir, dir + "/file", dir + "/socket", dir + "/missing", dir + "/file/below"}
	if found, err := Find(t.Context(), paths, Docker{}); err != nil || !slices.Equal(found, paths[:3]) {
		t.Errorf("found %q: %v", found, err)
	}
	for i, path := range paths {
		if Local(path) != (i < 2) {
			t.Errorf("Local(%s) = %t", path, Local(path))
		}
	}
	if !networked(unix.NFS_SUPER_MAGIC) || !networked(unix.CIFS_SUPER_MAGIC) || networked(unix.EXT4_SUPER_MAGIC) {
		t.Error("file systems are misclassified")
	}
}

func TestCreate(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(os.Mkdir(dir+"/system", 0o700), os.Mkdir(dir+"/disk", 0o700), os.Mkdir(dir+"/team", 0o700),
		os.Symlink("system", dir+"/alias"), os.Symlink(dir+"/system", dir+"/link"), os.Symlink("../disk", dir+"/team/out"),
		os.Symlink("system/new", dir+"/dangling"))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ path, within, refusal string }{
		{"/a/b/c", "", ""},
		{"/a/b/c", "", ""},
		{"/team/out/a", "", ""},
		{"/team/a", dir + "/team", ""},
		{"/new/a", dir + "/new", ""},
		{"/team/out/b", dir + "/team", "leads out"},
		{"/system/a", "", "system path"},
		{"/link/a/b", "", "system path"},
		{"/dangling", "", "symbolic link"},
		{"/dangling/a", "", "symbolic link"},
		{"/app.sock", "", "like a file"},
		{"/app.conf", "", "like a file"},
	} {
		err := create(dir+c.path, c.within, []string{dir + "/alias"})
		if refused := c.refusal != ""; (err != nil) != refused || missing(dir+c.path) != refused || refused && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v", c.path, err)
		}
	}
}
