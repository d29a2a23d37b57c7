package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
)

func open(t *testing.T, dir string) *os.File {
	t.Helper()
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// me lets tests unpack without the privilege to change owners.
func me() *Owner { return &Owner{UID: os.Getuid(), GID: os.Getgid()} }

// tree makes files below a new directory: "->" begins the target of a link, and a name that ends in a
// slash is a directory.
func tree(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for pair := range slices.Chunk(files, 2) {
		p := filepath.Join(dir, pair[0])
		err := os.MkdirAll(filepath.Dir(p), 0o755)
		if err == nil {
			if link, ok := strings.CutPrefix(pair[1], "->"); ok {
				err = os.Symlink(link, p)
			} else if strings.HasSuffix(pair[0], "/") {
				err = os.Mkdir(p, 0o755)
			} else {
				err = os.WriteFile(p, []byte(pair[1]), 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// contents returns the regular files below a directory.
func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(p)
		out[strings.TrimPrefix(p, dir+"/")] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// pack makes an archive; names and contents are like tree's, and "=>" begins the target of a hard link.
func pack(t *testing.T, members ...string) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for pair := range slices.Chunk(members, 2) {
		h := &tar.Header{Name: pair[0], Typeflag: tar.TypeReg, Mode: 0o750, ModTime: time.Unix(1e9, 0)}
		text := pair[1]
		if link, ok := strings.CutPrefix(text, "->"); ok {
			h.Typeflag, h.Linkname, text = tar.TypeSymlink, link, ""
		} else if link, ok := strings.CutPrefix(text, "=>"); ok {
			h.Typeflag, h.Linkname, text = tar.TypeLink, link, ""
		} else if strings.HasSuffix(h.Name, "/") {
			h.Typeflag = tar.TypeDir
		}
		h.Size = int64(len(text))
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(w, text); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return &b
}

// Entries below a symbolic link are extracted to where it points inside the container.
func TestSymlinksResolveInContainer(t *testing.T) {
	for _, c := range []struct {
		name    string
		to      string
		members []string
		want    string // where the content "new" is afterwards
	}{
		{"absolute link", "/", []string{"var/run/app/pid", "new"}, "run/app/pid"},
		{"relative link", "/", []string{"var/lock/pid", "new"}, "run/lock/pid"},
		{"link above the directory", "/var/run", []string{"pid", "new"}, "run/pid"},
		{"link to above the root", "/", []string{"var/up/pid", "new"}, "pid"},
		{"link that the archive brings", "/var", []string{"own", "->/run/deep", "own/pid", "new"}, "run/deep/pid"},
		{"replaced by the archive", "/", []string{"var/run", "->/run/deep", "var/run/pid", "new"}, "run/deep/pid"},
		{"hard link across a link", "/", []string{"var/run/a", "new", "b", "=>var/run/a"}, "b"},
		{"names that climb", "/var", []string{"../../../pid", "new"}, "var/pid"},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := tree(t, "run/lock/", "", "run/deep/", "", "var/run", "->/run", "var/lock", "->../run/lock", "var/up", "->../../../..")
			files := FS{Name: "c", Running: open(t, root)}
			if err := files.CopyTo(t.Context(), c.to, pack(t, c.members...), Options{Owner: me()}); err != nil {
				t.Fatal(err)
			}
			if got := contents(t, root); got[c.want] != "new" {
				t.Errorf("%v", got)
			}
		})
	}
}

// Invalid archives are reported as client errors.
func TestBadArchives(t *testing.T) {
	whole := pack(t, "f", strings.Repeat("x", 4096)).Bytes()
	for name, archive := range map[string]*bytes.Buffer{
		"no archive":                   bytes.NewBufferString("no archive, but long enough to be looked at"),
		"cut short":                    bytes.NewBuffer(whole[:2048]),
		"below a file":                 pack(t, "file/x", "new"),
		"below a link to nowhere":      pack(t, "nowhere/x", "new"),
		"below a link to itself":       pack(t, "loop/x", "new"),
		"hard link to nothing":         pack(t, "x", "=>absent"),
		"hard link to the directory":   pack(t, "x", "=>."),
		"hard link to a directory":     pack(t, "x", "=>dir"),
		"file in place of directory":   pack(t, "dir", "new"),
		"directory in place of a file": pack(t, "file/", ""),
		"name too long":                pack(t, strings.Repeat("n", 300), "new"),
	} {
		t.Run(name, func(t *testing.T) {
			root := tree(t, "file", "old", "dir/", "", "nowhere", "->/absent", "loop", "->loop")
			files := FS{Name: "c", Running: open(t, root)}
			err := files.CopyTo(t.Context(), "/", archive, Options{KeepKind: true, Owner: me()})
			if model.KindOf(err) != model.Invalid {
				t.Errorf("%v", err)
			}
			if got := contents(t, root)["file"]; got != "old" {
				t.Errorf("file holds %q", got)
			}
		})
	}
}

func TestInterruptedCopyLeavesNoPartialFile(t *testing.T) {
	volume := tree(t, "old", "kept")
	files := FS{Name: "c", Volumes: []Volume{{Target: "/v", Source: volume}}}
	for _, name := range []string{"old", "new"} {
		cut := io.LimitReader(pack(t, name, strings.Repeat("x", 9000)), 5000)
		if err := files.CopyTo(t.Context(), "/v", cut, Options{Owner: me()}); err == nil {
			t.Errorf("%s: a cut archive was accepted", name)
		}
	}
	if d := cmp.Diff(map[string]string{"old": "kept"}, contents(t, volume)); d != "" {
		t.Error(d)
	}
}

// Without a container, a volume's symbolic links are resolved within the volume.
func TestVolumeAlone(t *testing.T) {
	volume := tree(t, "data/f", "inside", "in", "->data", "out", "->/data", "up", "->../data")
	files := FS{Name: "c", Volumes: []Volume{{Target: "/v", Source: volume}, {Target: "/v/ro", Source: volume, ReadOnly: true}}}
	if st, err := files.Stat("/v/in/f"); err != nil || st.Size != int64(len("inside")) {
		t.Errorf("%+v, %v", st, err)
	}
	for _, name := range []string{"/v/out/f", "/v/up/f", "/v/data/absent"} {
		if _, err := files.Stat(name); model.KindOf(err) != model.NotFound {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, name := range []string{"/v/data/f/", "/v/data/f/."} {
		if _, err := files.Stat(name); model.KindOf(err) != model.Invalid || !strings.HasSuffix(err.Error(), "not a directory") {
			t.Errorf("%s: %v", name, err)
		}
	}
	for member, kind := range map[string]model.Kind{"out/x": model.Invalid, "up/x": model.Invalid} {
		if err := files.CopyTo(t.Context(), "/v", pack(t, member, "new"), Options{Owner: me()}); model.KindOf(err) != kind {
			t.Errorf("%s: %v", member, err)
		}
	}
	if err := files.CopyTo(t.Context(), "/v/ro", pack(t, "x", "new"), Options{Owner: me()}); model.KindOf(err) != model.Denied {
		t.Errorf("read-only volume: %v", err)
	}
	if err := files.CopyTo(t.Context(), "/v", pack(t, "in/x", "new"), Options{Owner: me()}); err != nil {
		t.Error(err)
	}
	if d := cmp.Diff(map[string]string{"data/f": "inside", "data/x": "new"}, contents(t, volume)); d != "" {
		t.Error(d)
	}
}

// Packing and unpacking preserves all files.
func TestRoundTrip(t *testing.T) {
	from := FS{Running: open(t, tree(t, "d/f", "text", "d/sub/g", "more", "d/l", "->f", "d/empty/", ""))}
	if err := os.Link(from.Running.Name()+"/d/f", from.Running.Name()+"/d/same"); err != nil {
		t.Fatal(err)
	}
	const linkTime = 1e9
	if err := unix.Lutimes(from.Running.Name()+"/d/l", []unix.Timeval{{Sec: linkTime}, {Sec: linkTime}}); err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	var st *container.PathStat
	err := from.CopyFrom(t.Context(), "/d", func(s *container.PathStat) io.Writer { st = s; return &b })
	if err != nil || st.Name != "d" || !st.Mode.IsDir() {
		t.Fatalf("%+v, %v", st, err)
	}
	into := tree(t)
	if err := (&FS{Running: open(t, into)}).CopyTo(t.Context(), "/", &b, Options{Owner: me()}); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(contents(t, from.Running.Name()), contents(t, into)); d != "" {
		t.Error(d)
	}
	one, err := os.Stat(into + "/d/f")
	two, err2 := os.Stat(into + "/d/same")
	if err := errors.Join(err, err2); err != nil || !os.SameFile(one, two) {
		t.Errorf("hard link became a copy: %v", err)
	}
	if link, err := os.Readlink(into + "/d/l"); err != nil || link != "f" {
		t.Errorf("link to %q, %v", link, err)
	}
	if link, err := os.Lstat(into + "/d/l"); err != nil || link.ModTime().Unix() != linkTime {
		t.Errorf("the link has not kept its time: %v, %v", link, err)
	}
}

// Tools look for members by the names that Docker gives them, which follow from how the path was written.
func TestNamesFollowThePath(t *testing.T) {
	files := FS{Running: open(t, tree(t, "d/f", "text", "l", "->d"))}
	for name, want := range map[string][]string{
		"/": {"/", "/d/", "/d/f", "/l"}, ".": {"./", "./d/", "./d/f", "./l"}, "/d/.": {"./", "./f"}, "/d": {"d/", "d/f"}, "d/": {"d/", "d/f"},
		"l": {"l"}, "l/": {"l/", "l/f"}, "l/.": {"./", "./f"}, "/d/f": {"f"},
	} {
		var b bytes.Buffer
		if err := files.CopyFrom(t.Context(), name, func(*container.PathStat) io.Writer { return &b }); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		var got []string
		for r := tar.NewReader(&b); ; {
			h, err := r.Next()
			if err != nil {
				break
			}
			got = append(got, h.Name)
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
}
