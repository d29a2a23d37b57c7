package hostfs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDockerWrites(t *testing.T) {
	root := t.TempDir()
	for pid, c := range []struct{ program, namespace, source, option string }{
		{"containerd-shim", "moby", "/srv/shop/pg", "rw"},
		{"containerd-shim", "moby", "/srv/read", "ro"},
		{"containerd-shim", "moby", "/", "rw"},
		{"containerd-shim", "moby", "/var/run/docker.sock", "rw"},
		{"containerd-shim", "skep", "/srv/own", "rw"},
		{"bash", "moby", "/srv/other", "rw"},
	} {
		process, bundle := filepath.Join(root, "proc", fmt.Sprint(pid)), filepath.Join(root, c.namespace, fmt.Sprint(pid))
		config := fmt.Appendf(nil, `{"mounts": [{"type": "bind", "source": %q, "options": ["rbind", %q]}]}`, c.source, c.option)
		if err := errors.Join(os.MkdirAll(process, 0o755), os.MkdirAll(bundle, 0o755), os.Symlink(bundle, process+"/cwd"),
			os.WriteFile(process+"/comm", []byte(c.program+"\n"), 0o600), os.WriteFile(bundle+"/config.json", config, 0o600),
			os.RemoveAll(root+"/link"), os.Symlink("/", root+"/link")); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{"/srv/shop/pg", "/srv/shop", "/srv/shop/pg/wal", root + "/link/srv/shop/pg"}
	others := []string{"/srv/shop/pg2", "/srv/read", "/srv/own", "/srv/other", "/", "/var/run/docker.sock"}
	if got := (Docker{Root: root, DataRoot: "/var/lib/skep"}).Writes(t.Context(), slices.Concat(want, others)); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
