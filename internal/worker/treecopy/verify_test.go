package treecopy_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// verify runs a verification against the manifest of the last round, and returns the damaged files.
func (s *session) verify(t *testing.T, dir string, v *treecopy.Verification) (damaged []string, _ error) {
	t.Helper()
	m, err := treecopy.ParseManifest(s.manifest)
	must(t, err)
	v.Damaged = func(path string) error { damaged = append(damaged, path); return nil }
	err = m.Verify(t.Context(), dir, v)
	return damaged, err
}

// wantDamage checks what a whole verification finds.
func (s *session) wantDamage(t *testing.T, dir string, want ...string) {
	t.Helper()
	got, err := s.verify(t, dir, &treecopy.Verification{Names: true, Contents: true, Uncached: true})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the damaged files are %q, want %q: %v", got, want, err)
	}
}

func TestVerifyFindsDamage(t *testing.T) {
	need(t)
	from := t.TempDir()
	shell(t, from, `
		mkdir dir; echo paid >dir/orders; head -c 2500000 /dev/urandom >big; head -c 1500000 /dev/zero >zeros; ln -s dir link
		truncate -s 3000000 sparse; echo x >first; ln first second; echo x >'#before the root'`)
	for name, c := range map[string]struct {
		damage string
		want   []string
		// inContents is true if names and sizes do not show it.
		inContents bool
	}{
		"none":               {damage: "true"},
		"zeros become holes": {damage: "fallocate -d zeros"},
		"holes become zeros": {damage: "head -c 3000000 /dev/zero >sparse"},
		"one byte":           {"printf X | dd of=dir/orders conv=notrunc status=none", []string{"dir/orders"}, true},
		"the last block":     {"printf XXXXXXXX | dd of=big bs=1 seek=2499990 conv=notrunc status=none", []string{"big"}, true},
		"a lost block":       {"fallocate -p -o 1048576 -l 1048576 big", []string{"big"}, true},
		"a lost end":         {"truncate -s 2097152 big; truncate -s 2500000 big", []string{"big"}, true},
		"data in a hole":     {"printf X | dd of=sparse bs=1 seek=2000000 conv=notrunc status=none", []string{"sparse"}, true},
		"the size":           {"truncate -s 2097152 big", []string{"big"}, false},
		"a missing file":     {"rm dir/orders", []string{"dir/orders"}, false},
		"another file":       {"touch dir/wal", []string{"dir/wal"}, false},
		"a pipe":             {"rm -r dir; mkfifo dir", []string{"dir", "dir/orders"}, false},
		"a link to outside":  {"rm -r dir; ln -s " + from + "/dir dir", []string{"dir", "dir/orders"}, false},
		"a link's target":    {"ln -sfn big link", []string{"link"}, false},
		"a hard link":        {"rm second; cp first second", []string{"second"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			to := t.TempDir()
			s := connect(t, from, to)
			s.round(t)
			shell(t, to, c.damage)
			s.wantDamage(t, to, c.want...)
			got, err := s.verify(t, to, &treecopy.Verification{Names: true})
			if found := len(got) > 0; err != nil || found != (len(c.want) > 0 && !c.inContents) {
				t.Errorf("names and sizes show %q: %v", got, err)
			}
		})
	}
}

// An interrupted verification continues within a file, also after a round has changed the copy.
func TestVerifyContinues(t *testing.T) {
	need(t)
	from, to := t.TempDir(), t.TempDir()
	shell(t, from, "head -c 3000000 /dev/urandom >big; echo paid >orders")
	s := connect(t, from, to)
	s.round(t)
	interrupt := errors.New("interrupted")
	v := &treecopy.Verification{Names: true, Contents: true, Pace: func(bytes uint64) error {
		if bytes > 0 {
			return interrupt
		}
		return nil
	}}
	if damaged, err := s.verify(t, to, v); !errors.Is(err, interrupt) || len(damaged) > 0 || v.Bytes != 1<<20 {
		t.Fatalf("it has verified %d bytes, and found %q: %v", v.Bytes, damaged, err)
	}
	shell(t, from, "echo x >a")
	s.round(t)
	shell(t, to, "printf X | dd of=orders conv=notrunc status=none")
	v.Pace = nil
	if damaged, err := s.verify(t, to, v); err != nil || !slices.Equal(damaged, []string{"orders"}) || v.Bytes != 3000000 {
		t.Errorf("it has verified %d bytes, and found %q: %v", v.Bytes, damaged, err)
	}
}

func FuzzParseManifest(f *testing.F) {
	for _, e := range []*skepv1.ManifestEntry{
		{Path: []byte("file"), Type: unix.S_IFREG, Size: 4, Blocks: []uint64{0}, Hashes: make([]byte, 16)},
		{Path: []byte("file"), Type: unix.S_IFREG, Size: 4, Blocks: []uint64{0}},
		{Path: []byte("file"), Type: unix.S_IFREG, Size: 4, Blocks: []uint64{1 << 50}, Hashes: make([]byte, 16)},
		{Path: []byte("link"), Target: []byte("../outside")},
		{Path: []byte(".."), Type: unix.S_IFDIR},
	} {
		data, err := proto.Marshal(&skepv1.TreeManifest{Entries: []*skepv1.ManifestEntry{{Path: []byte("."), Type: unix.S_IFDIR}, e}})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	dir := f.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), []byte("paid"), 0o600); err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := treecopy.ParseManifest(data)
		if err != nil {
			return
		}
		v := &treecopy.Verification{Names: true, Contents: true, Damaged: func(path string) error {
			if !filepath.IsLocal(path) {
				t.Errorf("it has examined %q", path)
			}
			return nil
		}}
		must(t, m.Verify(t.Context(), dir, v))
		if files, size := m.Size(); v.Files != files || v.Bytes > size {
			t.Errorf("it has verified %d of %d files, and %d of %d bytes", v.Files, files, v.Bytes, size)
		}
	})
}
