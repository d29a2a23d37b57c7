package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
)

// importRig is a store beside a data root of Docker that has the volume db.
type importRig struct {
	*testing.T

	store *Store
	root  string
}

func newImportRig(t *testing.T) *importRig {
	t.Helper()
	r := &importRig{T: t, store: newNode(t).Store, root: t.TempDir()}
	if err := errors.Join(os.MkdirAll(r.docker(), 0o755), os.MkdirAll(filepath.Join(r.root, "containers", strings.Repeat("a", 64)), 0o755)); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *importRig) docker() string { return filepath.Join(r.root, "volumes", "db", "_data") }

func (r *importRig) try(action client.ImportAction, replace bool) (*client.VolumeImportResult, error) {
	return r.store.ImportVolume(r.Context(), &client.VolumeImport{
		Action: action, Volume: "data", DockerRoot: r.root, DockerVolume: "db", DockerContainer: strings.Repeat("a", 64), Replace: replace,
		Labels: map[string]string{"from": "docker"},
	})
}

func (r *importRig) do(action client.ImportAction) *client.VolumeImportResult {
	r.Helper()
	result, err := r.try(action, false)
	if err != nil {
		r.Fatalf("%s: %v", action, err)
	}
	return result
}

func (r *importRig) write(dir, text string) {
	r.Helper()
	if err := os.WriteFile(filepath.Join(dir, "rows"), []byte(text), 0o600); err != nil {
		r.Fatal(err)
	}
}

func (r *importRig) want(dir, text string) {
	r.Helper()
	if got, err := os.ReadFile(filepath.Join(dir, "rows")); string(got) != text {
		r.Fatalf("%s has %q, want %q (%v)", dir, got, text, err)
	}
}

// runTask writes to the volume as a container does.
func (r *importRig) runTask(text string) {
	r.Helper()
	if err := r.store.Mount(r.Context(), "task", []Mount{{MountPoint: container.MountPoint{Type: mount.TypeVolume, Name: "data"}}}, nil); err != nil {
		r.Fatal(err)
	}
	r.write(r.store.data("data"), text)
	r.store.Release(r.Context(), "task")
}

func TestImportIsVisibleOnlyWhenComplete(t *testing.T) {
	r := newImportRig(t)
	r.write(r.docker(), "1")
	r.do(client.ImportCopy)
	if r.store.get("data") != nil {
		t.Fatal("the copy of a volume in use is visible")
	}
	r.write(r.docker(), "2") // of the same size, within the resolution of its time
	if result := r.do(client.ImportInstall); result.Mounted || r.store.get("data").Labels["from"] != "docker" {
		t.Errorf("the result is %+v, and the record %+v", result, r.store.get("data"))
	}
	r.want(r.store.data("data"), "2")

	r.write(r.docker(), "3")
	r.do(client.ImportInstall) // no task has had the first copy
	r.runTask("4")
	if _, err := r.try(client.ImportInstall, false); model.KindOf(err) != model.Exists {
		t.Errorf("replacing a volume that a task has mounted: %v", err)
	}
	r.want(r.store.data("data"), "4")
	if _, err := r.try(client.ImportInstall, true); err != nil {
		t.Fatal(err)
	}
	r.want(r.store.data("data"), "3")
}

// Whichever write a return fails at, repeating it gives Docker the newer data, and keeps the older.
func TestReturnKeepsDockersData(t *testing.T) {
	for failAt, failed := 1, true; failed; failAt++ {
		r := newImportRig(t)
		r.write(r.docker(), "old")
		r.do(client.ImportInstall)
		r.runTask("new")
		r.do(client.ImportCopyBack)
		r.want(r.docker(), "old")
		r.runTask("newer")
		writes := 0
		r.store.afterWrite = func() error {
			writes++
			if writes == failAt {
				return errors.New("crash")
			}
			return nil
		}
		_, err := r.try(client.ImportReturn, false)
		failed, r.store.afterWrite = err != nil, nil
		r.do(client.ImportReturn)
		r.want(r.docker(), "newer")

		r.write(r.docker(), "newest") // Docker runs again, and the command is repeated
		r.do(client.ImportReturn)
		r.want(r.docker(), "newest")
		kept, _ := filepath.Glob(r.docker() + keptSuffix + "*/rows")
		found := false
		for _, path := range kept {
			text, _ := os.ReadFile(path)
			found = found || string(text) == "old"
		}
		if !found {
			t.Errorf("after a failure at write %d, none of %q has Docker's former data", failAt, kept)
		}
	}
}

func TestImportNeedsTheSameHost(t *testing.T) {
	r := newImportRig(t)
	if err := os.RemoveAll(filepath.Join(r.root, "containers")); err != nil {
		t.Fatal(err)
	}
	if _, err := r.try(client.ImportInstall, false); model.KindOf(err) != model.Precondition {
		t.Errorf("the import from another engine's data root: %v", err)
	}
}
