package upgrades

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// release is the directory of a fixture.
type release string

// eachRelease runs a test for every fixture.
func eachRelease(t *testing.T, test func(*testing.T, release)) {
	t.Helper()
	entries, err := os.ReadDir("testdata")
	if err != nil || len(entries) == 0 {
		t.Fatalf("there are no fixtures: %v", err)
	}
	for _, entry := range entries {
		t.Run(entry.Name(), func(t *testing.T) { test(t, release(filepath.Join("testdata", entry.Name()))) })
	}
}

func (r release) read(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(string(r), name))
	check(t, err)
	return data
}

// dataRoot unpacks the manager's files into a temporary directory.
func (r release) dataRoot(t *testing.T) string {
	t.Helper()
	root := t.TempDir()
	unzipped, err := gzip.NewReader(bytes.NewReader(r.read(t, "manager.tar.gz")))
	check(t, err)
	archive := tar.NewReader(unzipped)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return root
		}
		check(t, err)
		path := filepath.Join(root, header.Name)
		if header.Typeflag == tar.TypeDir {
			check(t, os.MkdirAll(path, 0o700))
			continue
		}
		data := make([]byte, header.Size)
		_, err = io.ReadFull(archive, data)
		check(t, err)
		// The preallocated end of the raft log becomes a hole.
		check(t, os.WriteFile(path, bytes.TrimRight(data, "\x00"), 0o600))
		check(t, os.Truncate(path, header.Size))
	}
}

// storedState returns the state in the raft log of a data root.
func storedState(t *testing.T, dataRoot string) *store.Snapshot {
	t.Helper()
	keys, err := keystore.Peek(filepath.Join(dataRoot, "swarm", "certificates"), nil)
	check(t, err)
	state, index, err := replica.Stored(filepath.Join(dataRoot, "swarm", "raft"), slog.New(slog.DiscardHandler), keys.DEKs...)
	check(t, err)
	return store.Decode(state.GetStore(), index)
}

// backup returns the decrypted backup.
func (r release) backup(t *testing.T) []byte {
	t.Helper()
	keys, err := age.ParseIdentities(bytes.NewReader(r.read(t, "backup.key")))
	check(t, err)
	return decrypt(t, bytes.NewReader(r.read(t, "state.backup")), keys...)
}

func decrypt(t *testing.T, sealed io.Reader, keys ...age.Identity) []byte {
	t.Helper()
	plain, err := age.Decrypt(sealed, keys...)
	check(t, err)
	data, err := io.ReadAll(plain)
	check(t, err)
	return data
}

func parseBackup(t *testing.T, data []byte) (statebackup.Info, *store.Snapshot) {
	t.Helper()
	info, state, err := statebackup.Parse(data)
	check(t, err)
	return info, store.Decode(state.GetStore(), info.Index)
}

// wantGolden compares lines with a golden file of the fixture, or rewrites that.
func (r release) wantGolden(t *testing.T, name string, lines []string) {
	t.Helper()
	if golden.Updating() {
		check(t, os.WriteFile(filepath.Join(string(r), name), []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	}
	want := strings.Split(strings.TrimSuffix(string(r.read(t, name)), "\n"), "\n")
	wantLines(t, name+", which go test -update rewrites", want, lines)
}

func wantLines(t *testing.T, what string, want, got []string) {
	t.Helper()
	diff := cmp.Diff(want, got)
	if diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
