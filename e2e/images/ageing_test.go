package images

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	// agedRegistry is on the loopback of the node. It has only the pulled images.
	agedRegistry = "127.0.0.1:5000"
	// releaseBytes is the size of the new layer of a release. A node stores it at least twice, so all releases need 3 GB.
	releaseBytes = 4 << 20
	releases     = 300
)

const agedStack = `
x-app: &app {command: [serve], deploy: {update_config: {monitor: 100ms}}}
services:
  built: {<<: *app, build: .}
  loaded: {<<: *app, image: "` + agedRegistry + `/loaded"}
  pulled: {<<: *app, image: "` + agedRegistry + `/pulled"}
  db: {image: "` + agedRegistry + `/db", command: [serve], volumes: ["data:/data"], deploy: {labels: {skep.backup: "0 0 1 1 *"}}}
volumes: {data: }
`

// agedNode is one server with a small disk.
type agedNode struct {
	*harness.Project

	dataRoot string
	base     v1.Image
	// registry is the address at which the test reaches agedRegistry.
	registry string
}

// TestAgeing makes 300 releases on a disk of 2 GB, which they would fill, and never frees space by hand.
func TestAgeing(t *testing.T) {
	harness.SkipUnlessFull(t)
	n := newAgedNode(t)
	n.ExecInTask(t, "m1", "shop_db", "sh", "-c", "busybox head -c 50000000 /dev/urandom >/data/table; echo row >/data/file")
	n.Must(t, "", "volume backup shop_db", "succeeded")

	var used []int64
	for i := range releases {
		service := []string{"built", "loaded", "pulled"}[i%3]
		n.change(t, service)
		n.Must(t, "", "deploy --wait --service "+service)
		used = append(used, n.used(t))
		if i%30 == 29 {
			t.Logf("after %d releases, %d MB are used", i+1, used[i]/1e6)
			n.wantDiskAgrees(t)
		}
	}
	// Nodes check their space every ten seconds, so the peaks vary.
	if earlier, last := slices.Max(used[:releases*2/3]), slices.Max(used[releases*2/3:]); last > earlier+earlier/5 {
		t.Errorf("disk use still grows: it was at most %d bytes, and in the last third %d", earlier, last)
	}
	n.WantProblem(t, "m1", 3*time.Minute)

	for _, service := range []string{"built", "loaded", "pulled"} {
		n.Must(t, "", "rollback shop_"+service+" "+strconv.Itoa(releases/3-7)) // whose containers are gone
	}
	n.ExecInTask(t, "m1", "shop_db", "busybox", "rm", "/data/file")
	n.Must(t, "", "volume restore shop_data --yes", "done")
	n.WantFiles(t, "db", "row\n", "/data/file")
	n.followAdvice(t)
}

func newAgedNode(t *testing.T) *agedNode {
	t.Helper()
	s := harness.NewSwarm(t, 1, 0)
	n := &agedNode{dataRoot: s.UseExt4Disk(t, "m1", "2000000000")}
	s.LoadImages(t)
	s.Docker(t, "m1", "tag", testimage.V1, agedRegistry+"/db")
	n.Project, n.base = s.NewProject(t, "shop", agedStack), harness.SavedImage(t, s, "m1")
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	l, err := harness.ListenIn(t.Context(), s.Node(t, "m1").PID, agedRegistry)
	if err != nil {
		t.Fatal(err)
	}
	outer, inner := httptest.NewServer(handler), &httptest.Server{Listener: l, Config: &http.Server{Handler: handler}}
	inner.Start()
	t.Cleanup(func() { outer.Close(); inner.Close() })
	n.registry = outer.Listener.Addr().String()
	n.Write(t, "Dockerfile", "FROM "+testimage.V1+"\nCOPY release /release\n")
	for _, service := range []string{"built", "loaded", "pulled"} {
		n.change(t, service)
	}
	n.Must(t, "", "volume target add nas "+t.TempDir()+" -o "+filepath.Join(t.TempDir(), "recovery.key"))
	n.Must(t, "", "deploy --wait")
	return n
}

// change prepares a new image for a service, under the tag that it had.
func (n *agedNode) change(t *testing.T, service string) {
	t.Helper()
	switch service {
	case "built":
		data := make([]byte, releaseBytes)
		_, _ = rand.Read(data) // it never fails
		n.Write(t, "release", string(data))
	case "loaded":
		n.LoadImage(t, "m1", agedRegistry+"/loaded:latest", harness.WithRandomLayer(t, n.base, releaseBytes))
	default:
		tag, err := name.NewTag(n.registry + "/pulled")
		if err == nil {
			err = remote.Write(tag, harness.WithRandomLayer(t, n.base, releaseBytes))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func (n *agedNode) used(t *testing.T) int64 {
	t.Helper()
	var fs syscall.Statfs_t
	if err := syscall.Statfs(n.dataRoot, &fs); err != nil {
		t.Fatal(err)
	}
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize
}

// disk runs `skep disk` with more arguments.
func (n *agedNode) disk(t *testing.T, more ...string) skepclient.NodeDisk {
	t.Helper()
	var disks []skepclient.NodeDisk
	if out, err := n.Swarm.Skep(t, "m1", append([]string{"--json", "disk"}, more...)...); err != nil ||
		json.Unmarshal([]byte(out), &disks) != nil {
		t.Fatal(harness.Unexpected(out, err))
	}
	return disks[0]
}

// wantDiskAgrees compares `skep disk` with du. It tries again, because auto-prune may run between the two.
func (n *agedNode) wantDiskAgrees(t *testing.T) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, "skep disk agrees with du", func() error {
		d := n.disk(t)
		out, err := harness.Try(t, time.Minute, "du", "-sxB1", n.dataRoot)
		var du int64
		_, _ = fmt.Sscan(out, &du) // zero fails below
		sum := d.Images + d.BuildCache + d.Volumes + d.Containers + d.Other
		if max(sum-du, du-sum) > du/10 {
			return fmt.Errorf("%+v: %w", d, harness.Unexpected(out, err))
		}
		t.Logf("du: %d MB; skep disk: %d MB, with %d MB of images and %d MB of build cache", du/1e6, sum/1e6, d.Images/1e6, d.BuildCache/1e6)
		return nil
	})
}

// followAdvice fills the disk with tagged images, and runs the commands that status advises.
func (n *agedNode) followAdvice(t *testing.T) {
	t.Helper()
	n.Must(t, "", "disk auto-prune off")
	before, reclaimable := n.used(t), n.disk(t).Reclaimable
	d := n.disk(t, "prune")
	freed := before - n.used(t)
	t.Logf("%d MB were reclaimable; the prune reports %d MB, and has freed %d MB", reclaimable/1e6, d.Freed/1e6, freed/1e6)
	if max(freed-reclaimable, reclaimable-freed) > before/20 || d.Reclaimable > 0 {
		t.Errorf("after the prune: %+v", d)
	}
	for i := 0; n.disk(t).Free > 450e6; i++ {
		n.LoadImage(t, "m1", "archive:"+strconv.Itoa(i), harness.WithRandomLayer(t, n.base, 60e6))
	}
	n.WantProblem(t, "m1", time.Minute, "unused images that were loaded", "; run `docker image prune --all`")
	n.LoadImage(t, "m1", "archive:0", n.base)
	n.LoadImage(t, "m1", "archive:1", harness.WithRandomLayer(t, n.base, 60e6))
	n.WantProblem(t, "m1", 2*time.Minute, "run `skep disk prune`, which frees")
	n.Must(t, "", "disk prune", "removed 2 images")
	n.Pipe(t, "m1", "y\n", strings.Fields("image prune --all")...)
	n.WantProblem(t, "m1", time.Minute)
}
