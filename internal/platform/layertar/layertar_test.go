//go:build linux

package layertar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/pkg/archive"
	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"
)

type entry struct {
	tar.Header

	content string
}

func pack(entries ...entry) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range entries {
		e.Size = int64(len(e.content))
		if w.WriteHeader(&e.Header) == nil { // some names are invalid for their type
			_, _ = io.WriteString(w, e.content)
		}
	}
	_ = w.Close()
	return b.Bytes()
}

// entries have few names, so that they replace each other and lead through links.
func entries() *rapid.Generator[entry] {
	parts := rapid.SampledFrom([]string{"a", "a", "a", "b", "b", "c", ".", "..", "", ".wh.a", ".wh..wh..opq", strings.Repeat("long", 40)})
	names := rapid.Map(rapid.SliceOfN(parts, 1, 3), func(parts []string) string { return strings.Join(parts, "/") })
	return rapid.Custom(func(t *rapid.T) entry {
		pick := func(values ...int64) int64 { return rapid.SampledFrom(values).Draw(t, "value") }
		kinds := []byte{tar.TypeReg, tar.TypeReg, tar.TypeReg, tar.TypeReg, tar.TypeDir, tar.TypeDir, tar.TypeSymlink, tar.TypeLink, tar.TypeFifo}
		e := entry{Header: tar.Header{
			Name: names.Draw(t, "name"), Typeflag: rapid.SampledFrom(kinds).Draw(t, "kind"),
			Format: rapid.SampledFrom([]tar.Format{tar.FormatPAX, tar.FormatGNU}).Draw(t, "format"),
			Mode:   pick(0o644, 0o4755, 0o2750, 0), Uid: int(pick(0, 1000, 1<<30)), Gid: int(pick(0, 7)),
			ModTime: time.Unix(pick(0, 1e9, -5, 1e11), pick(0, 5)),
		}}
		switch e.Typeflag {
		case tar.TypeReg:
			e.content = strings.Repeat("x", int(pick(0, 1, 511, 512, 513, 2*bufferSize+7)))
			if pick(0, 0, 0, 1) == 1 {
				e.PAXRecords = map[string]string{"SCHILY.xattr.user.note": "kept"}
			}
		case tar.TypeSymlink, tar.TypeLink:
			e.Linkname = names.Draw(t, "target")
		}
		return e
	})
}

// describe lists the files below a directory with all that a layer can say about them.
func describe(t *rapid.T, root string) (lines []string) {
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(path, &st)); err != nil {
			return err
		}
		line := fmt.Sprintf("%s %o %d:%d %d", strings.TrimPrefix(path, root), st.Mode, st.Uid, st.Gid, st.Nlink)
		if d.Type().IsRegular() {
			content, _ := os.ReadFile(path)
			line += fmt.Sprint(" ", digest.FromBytes(content))
		}
		if isOfArchive := time.Since(time.Unix(st.Mtim.Unix())).Abs() > time.Hour; isOfArchive {
			line += fmt.Sprint(" ", st.Mtim)
		}
		target, _ := os.Readlink(path)
		attributes := make([]byte, 256)
		n, _ := unix.Llistxattr(path, attributes)
		lines = append(lines, fmt.Sprintf("%s %s %q", line, target, attributes[:max(n, 0)]))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return lines
}

func TestExtractIsLikeContainerd(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("changing owners needs root")
	}
	lower := t.TempDir()
	if err := os.MkdirAll(lower+"/a/b", 0o710); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(r *rapid.T) {
		data := pack(rapid.SliceOfN(entries(), 0, 12).Draw(r, "entries")...)
		if cut := rapid.IntRange(0, 5*len(data)).Draw(r, "cut"); cut < len(data) {
			data = data[:cut]
		}
		ours, theirs := t.TempDir(), t.TempDir()
		if err := errors.Join(os.Mkdir(ours+"/root", 0o755), os.Mkdir(theirs+"/root", 0o755)); err != nil {
			r.Fatal(err)
		}
		parents := []string{lower}
		sum, size, err := Extract(t.Context(), ours+"/root", parents, bytes.NewReader(data))
		_, wantErr := archive.Apply(t.Context(), theirs+"/root", bytes.NewReader(data),
			archive.WithConvertWhiteout(archive.OverlayConvertWhiteout), archive.WithParents(parents))
		if (err == nil) != (wantErr == nil) {
			r.Fatalf("%v, want %v", err, wantErr)
		}
		if errors.Is(err, io.ErrUnexpectedEOF) { // the incomplete file has no attributes yet
			return
		}
		if diff := cmp.Diff(describe(r, theirs), describe(r, ours)); diff != "" {
			r.Fatalf("-containerd +Skep:\n%s", diff)
		}
		if err == nil && (sum != digest.FromBytes(data) || size != int64(len(data))) {
			r.Fatalf("digest %s and size %d", sum, size)
		}
	})
}

func file(name, content string) entry {
	return entry{tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o644, Uid: os.Getuid(), Gid: os.Getgid(), ModTime: time.Now()}, content}
}

func TestFirstLayerHasNoMarkers(t *testing.T) {
	dir := t.TempDir()
	data := pack(file("kept", "1"), file(".wh..wh..opq", ""), file("gone", "2"), file(".wh.gone", ""), file(".wh.absent", ""))
	if _, _, err := Extract(t.Context(), dir, nil, bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(dir); len(left) != 1 || left[0].Name() != "kept" {
		t.Errorf("the layer has %v", left)
	}
}

func TestEndlessHeadersAreRefused(t *testing.T) {
	long := file("a", "")
	long.PAXRecords = map[string]string{"SCHILY.xattr.user.a": strings.Repeat("x", 500_000)}
	data := pack(long)
	headers := bytes.Repeat(data[:len(data)-3*blockSize], 2*maxKept/500_000)
	if _, _, err := Extract(t.Context(), t.TempDir(), nil, bytes.NewReader(headers)); !errors.Is(err, tar.ErrHeader) {
		t.Error(err)
	}
}

func TestSparseFile(t *testing.T) {
	source, dir := t.TempDir(), t.TempDir()
	script := `truncate -s 3M holes; echo end >>holes; echo plain >last; tar --sparse --format=posix -cf - holes last`
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = source
	data, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := Extract(t.Context(), dir, nil, bytes.NewReader(data)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "diff", "-r", source, dir).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

func TestPlainFilesBypassContainerd(t *testing.T) {
	data := pack(file("a", "1"), file("b", strings.Repeat("x", 3000)))
	for size, want := range map[int]error{len(data): nil, 2000: io.ErrUnexpectedEOF} {
		f, err := newFilter(t.Context(), t.TempDir(), bytes.NewReader(data[:size]))
		if err != nil {
			t.Fatal(err)
		}
		if rest, err := io.ReadAll(f); len(rest) > 0 || !errors.Is(err, want) {
			t.Errorf("of %d bytes, %d are left to containerd: %v, want %v", size, len(rest), err, want)
		}
		f.close()
	}
}
