package volumes

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// driver is the legacy volume plugin "far", which has the volume "shared" and never answers a Mount.
type driver struct {
	finder plugin.Finder
	server *http.Server

	mu     sync.Mutex
	mounts map[string]bool // by id
	// created has the options of the volumes that it has besides "shared".
	created map[string]map[string]string
}

func newDriver(t *testing.T) *driver {
	t.Helper()
	dir, err := os.MkdirTemp("", "plug") //nolint:usetesting // t.TempDir is too long for sockets
	if err != nil {
		t.Fatal(err)
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", filepath.Join(dir, "far.sock"))
	if err != nil {
		t.Fatal(err)
	}
	d := &driver{finder: plugin.Finder{Dirs: []string{dir}}, mounts: map[string]bool{}, created: map[string]map[string]string{}}
	d.server = &http.Server{ReadHeaderTimeout: time.Minute, Handler: d}
	go func() { _ = d.server.Serve(l) }()
	t.Cleanup(func() { _, _ = d.server.Close(), os.RemoveAll(dir) })
	return d
}

func (d *driver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req struct {
		Name, ID string
		Opts     map[string]string
	}
	_ = json.NewDecoder(r.Body).Decode(&req)
	d.mu.Lock()
	defer d.mu.Unlock()
	switch method := strings.TrimPrefix(r.URL.Path, "/VolumeDriver."); {
	case method == "Mount":
		d.mounts[req.ID] = true
		panic(http.ErrAbortHandler)
	case method == "Unmount":
		delete(d.mounts, req.ID)
	case method == "Create":
		d.created[req.Name] = req.Opts
	case method == "Get" && req.Name != "shared" && d.created[req.Name] == nil:
		fmt.Fprint(w, `{"Err": "no such volume"}`)
		return
	}
	fmt.Fprint(w, `{"Implements": ["VolumeDriver"], "Volume": {"Name": "shared"}, "Volumes": [{"Name": "shared"}]}`)
}

func (d *driver) mounted() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.mounts)
}

func TestVolumeOfPlugin(t *testing.T) {
	n, d, ctx := newNode(t), newDriver(t), t.Context()
	n.cfg.Plugins = d.finder
	if list, err := n.ListVolumes(ctx); err != nil || len(list) != 1 || list[0].Driver != "far" {
		t.Fatalf("volumes: %v, %v", list, err)
	}
	// Another node has created it, and this one is not given the driver.
	mounts, _, err := n.Mounts(ctx, Request{
		Container: "c", Config: new(container.Config), MountTimeout: time.Minute,
		Host: &container.HostConfig{Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: "shared", Target: "/d"}}},
	})
	if err != nil || mounts[0].Driver != "far" {
		t.Fatalf("mounts: %v, %v", mounts, err)
	}
	if id, err := n.VolumeID(ctx, "shared"); id != "" || err != nil {
		t.Errorf("id %q, %v", id, err)
	}

	// A mount whose outcome is unknown is undone.
	if err := n.Mount(ctx, "c", mounts, nil); err == nil || d.mounted() != 1 || len(n.OfPlugin("far", true)) != 1 {
		t.Fatalf("%v, with %d mounts in the plugin", err, d.mounted())
	}
	n.release("c")
	n.UnmountIdle(ctx)
	if d.mounted() != 0 || len(n.OfPlugin("far", true)) != 0 {
		t.Errorf("the plugin has %d mounts", d.mounted())
	}

	// Without its plugin, it does not become a local volume, and is not pruned.
	if err := d.server.Close(); err != nil {
		t.Fatal(err)
	}
	if v, err := n.CreateVolume(ctx, volume.CreateRequest{Name: "shared"}); err != nil || v.Driver != "far" {
		t.Errorf("%+v, %v", v, err)
	}
	if _, err := os.Stat(n.data("shared")); err == nil {
		t.Error("it has a directory that a container could write to")
	}
	if _, err := n.CreateVolume(ctx, volume.CreateRequest{Name: "new", Driver: "far"}); model.KindOf(err) != model.NotFound {
		t.Errorf("a new volume: %v", err)
	}
	if names, _, err := n.PruneVolumes(ctx, runtime.PruneOptions{All: true}); len(names) > 0 || err != nil {
		t.Errorf("pruned %v, %v", names, err)
	}
	if err := n.RemoveVolume(ctx, "shared", false); err == nil || !strings.Contains(err.Error(), "--force") {
		t.Errorf("remove: %v", err)
	}
	if err := n.RemoveVolume(ctx, "shared", true); err != nil || n.get("shared") != nil {
		t.Errorf("remove by force: %v", err)
	}
}

func TestPluginForgetsVolume(t *testing.T) {
	n, d := newNode(t), newDriver(t)
	n.cfg.Plugins = d.finder
	create := func(options map[string]string) {
		t.Helper()
		if _, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: "data", Driver: "far", DriverOpts: options}); err != nil {
			t.Fatal(err)
		}
	}
	// forget does what an upgrade of the plugin does, and returns the volume's share.
	forget := func() string {
		d.mu.Lock()
		defer d.mu.Unlock()
		defer clear(d.created)
		return d.created["data"]["share"]
	}
	create(map[string]string{"share": "first"})
	forget()
	create(nil)
	if share := forget(); share != "first" {
		t.Errorf("the volume was created again with the share %q", share)
	}
	if err := d.server.Close(); err != nil {
		t.Fatal(err)
	}
	create(nil) // a mount waits for a plugin that is away
}
