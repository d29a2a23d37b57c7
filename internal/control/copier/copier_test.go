package copier

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
)

var image = "sha256:" + strings.Repeat("a", 64)

// rig is a swarm of nodes a to d, of which some have the image.
type rig struct {
	*testing.T

	state  *replica.Memory
	copier *Copier

	mu     sync.Mutex
	has    map[string]bool
	caller string
	asked  []string
	pinned []string
	others map[string]string // digests of the images that nodes have instead, by node
	offers map[string]bool
	silent string // a node that does not respond to offers
}

func newRig(t *testing.T, has ...string) *rig {
	t.Helper()
	r := &rig{T: t, state: replica.NewMemory(store.Empty()), has: map[string]bool{}, offers: map[string]bool{}, caller: "a"}
	for _, id := range has {
		r.has[id] = true
	}
	r.copier = New(Config{
		State: r.state, Random: rand.Reader, Log: slog.New(slog.DiscardHandler), Call: r.call,
		Caller: func(context.Context) (string, string, error) { return r.caller, "", nil },
	})
	r.update(func(tx *store.Tx) error {
		for _, id := range []string{"a", "b", "c", "d"} {
			if err := tx.Create(&api.Node{Id: id, Status: &api.NodeStatus{State: api.NodeStatus_READY}, Description: &api.NodeDescription{
				Hostname: "host-" + id, Platform: &api.Platform{Os: "linux", Architecture: "x86_64"},
				Engine: &api.EngineDescription{Labels: map[string]string{imagespec.ImagesLabel: "true"}},
			}}); err != nil {
				return err
			}
		}
		return nil
	})
	return r
}

func (r *rig) update(f func(*store.Tx) error) {
	r.Helper()
	if _, err := r.state.Update(context.Background(), f); err != nil {
		r.Fatal(err)
	}
}

// service makes a service of the image with a task on a node, which has run there or not.
func (r *rig) service(node string, ran bool) {
	r.Helper()
	spec := &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "app:1@" + image}}}
	task := &api.Task{
		Id: "task-" + node, ServiceId: "web", NodeId: node, Spec: spec, DesiredState: api.TaskState_RUNNING,
		Status: &api.TaskStatus{State: api.TaskState_PREPARING},
	}
	if ran {
		task.Status = &api.TaskStatus{
			State: api.TaskState_RUNNING, RuntimeStatus: &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: "c"}},
		}
	}
	r.update(func(tx *store.Tx) error {
		if tx.Snapshot().Service("web") == nil {
			if err := tx.Create(&api.Service{
				Id: "web", Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: "web"}, Task: spec},
			}); err != nil {
				return err
			}
		}
		return tx.Create(task)
	})
}

// call is the tunnel to a node's images.
func (r *rig) call(ctx context.Context, nodeID string) (io.ReadWriteCloser, error) {
	if r.state.View().Node(nodeID).GetStatus().GetState() != api.NodeStatus_READY {
		return nil, model.Errorf(model.Unavailable, "node %s is not connected", nodeID)
	}
	here, there := net.Pipe()
	go func() {
		call := new(skepv1.ImageCall)
		if err := protodelim.UnmarshalFrom(bufio.NewReader(there), call); err != nil {
			r.Error(err)
		}
		if call.GetOffer() != nil {
			r.serveOffer(ctx, nodeID, call.GetOffer(), there)
			return
		}
		r.mu.Lock()
		r.asked = append(r.asked, nodeID)
		if call.GetTake() != "" {
			r.has[nodeID] = true
		}
		if call.GetPin() != "" {
			r.pinned = append(r.pinned, nodeID+" "+call.GetPin())
		}
		has := r.has[nodeID]
		digest := cmp.Or(r.others[nodeID], image)
		r.mu.Unlock()
		if has && call.GetFind() != "" {
			_, _ = protodelim.MarshalTo(there, &skepv1.ImageFilePart{Found: &skepv1.FoundImage{Digest: digest}})
			has = false
		}
		if has {
			for _, part := range []*skepv1.ImageFilePart{{Size: 3}, {Data: []byte(nodeID)}} {
				if _, err := protodelim.MarshalTo(there, part); err != nil {
					break // who asked had enough
				}
			}
		}
		_ = there.Close()
	}()
	return refusing{here, has(r, nodeID)}, nil
}

func has(r *rig, nodeID string) func() bool {
	return func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.has[nodeID]
	}
}

// refusing turns the end of a node's answer into the error that a tunnel gives.
type refusing struct {
	net.Conn

	has func() bool
}

func (c refusing) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && !c.has() {
		err = model.Errorf(model.NotFound, "No such image")
	}
	return n, err
}

// answer is the stream of an Open call.
type answer struct {
	grpc.ServerStream

	ctx  context.Context //nolint:containedctx // a stream has one
	data string
}

func (a *answer) Context() context.Context { return a.ctx }

func (a *answer) Send(p *skepv1.ImageFilePart) error {
	a.data += string(p.GetData())
	return nil
}

func (r *rig) open(nodeID string, onlyKept bool) (string, error) {
	r.caller = nodeID
	a := &answer{ctx: r.Context()}
	err := r.copier.Open(&skepv1.OpenImageFileRequest{Image: image, File: image, OnlyKept: onlyKept}, a)
	return a.data, err
}

// TestOpen: a node gets images of its tasks only, from any node that has them.
func TestOpen(t *testing.T) {
	r := newRig(t, "b")
	if _, err := r.open("a", false); model.KindOf(err) != model.Denied {
		t.Errorf("without a task: %v", err)
	}
	r.service("a", false)
	r.service("b", true)
	if _, err := r.open("a", true); model.KindOf(err) != model.NotFound {
		t.Errorf("not kept: %v", err)
	}
	if from, err := r.open("a", false); err != nil || from != "b" {
		t.Errorf("from %q, %v", from, err)
	}
	r.caller = "c"
	if _, err := r.copier.Keep(t.Context(), &skepv1.KeepImageRequest{Digest: image, Name: "app:1"}); err != nil {
		t.Fatal(err)
	}
	if _, err := r.copier.Keep(t.Context(), &skepv1.KeepImageRequest{Digest: "latest", Name: "app:1"}); model.KindOf(err) != model.Invalid {
		t.Errorf("no digest: %v", err)
	}
	// A node that lost the image is no longer listed as having it. It was loaded again on another node.
	delete(r.has, "b")
	r.has["d"] = true
	if from, err := r.open("a", true); err != nil || from != "d" {
		t.Errorf("from %q, %v", from, err)
	}
	if ids := imagecopies.Kept(r.state.View())[image].GetNodeIds(); len(ids) > 0 {
		t.Errorf("it is still believed to be on %v", ids)
	}
	// The error gives the next step when no node sends the image.
	r.update(func(tx *store.Tx) error {
		d := model.Clone(tx.Snapshot().Node("d"))
		d.Status.State = api.NodeStatus_DOWN
		return errors.Join(imagecopies.Keep(tx, rand.Reader, image, "app:1", "d"), tx.Update(d))
	})
	want := "No such image: app:1@" + image + " is in no registry, and no node that can be reached has it: load it with `skep load` on any node, " +
		"or wait for host-d, which may have it. An image that was built again has another digest: deploy again to use it"
	if _, err := r.open("a", true); model.KindOf(err) != model.Unavailable || err.Error() != want {
		t.Errorf("%v", err)
	}
}

// TestSecondCopy: a kept image is brought to a second node, to another one when that is lost, and is
// forgotten some time after its last service.
// TestFind: an image is found by its name where it was built, and its node keeps it once a service is to
// use it. Two nodes with different images of that name leave the choice to the user.
func TestFind(t *testing.T) {
	r := newRig(t, "c")
	found, err := r.copier.Find(t.Context(), &skepv1.FindImageRequest{Name: "app:1"})
	if err != nil || found.GetNodeId() != "c" || found.GetImage().GetDigest() != image {
		t.Fatalf("%v, %v", found, err)
	}
	if _, err := r.copier.Keep(t.Context(), &skepv1.KeepImageRequest{Digest: image, Name: "app:1", NodeId: "c"}); err != nil {
		t.Fatal(err)
	}
	if d := gocmp.Diff([]string{"c app:1@" + image}, r.pinned); d != "" {
		t.Error(d)
	}
	if ids := imagecopies.Kept(r.state.View())[image].GetNodeIds(); !gocmp.Equal(ids, []string{"c"}) {
		t.Errorf("kept on %v", ids)
	}
	r.has["d"], r.others = true, map[string]string{"d": "sha256:" + strings.Repeat("b", 64)}
	want := "the nodes host-c, host-d have different images called app:1: give the intended one a unique name with `docker tag`, " +
		"or push it to a registry"
	if _, err := r.copier.Find(t.Context(), &skepv1.FindImageRequest{Name: "app:1"}); model.KindOf(err) != model.Precondition ||
		err.Error() != want {
		t.Errorf("%v", err)
	}
	r.has = map[string]bool{}
	if _, err := r.copier.Find(t.Context(), &skepv1.FindImageRequest{Name: "app:1"}); model.KindOf(err) != model.NotFound {
		t.Errorf("on no node: %v", err)
	}
}

func TestSecondCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, "a")
		ctx, cancel := context.WithCancel(t.Context())
		var run sync.WaitGroup
		run.Go(func() {
			if err := r.copier.Run(ctx); err != nil {
				t.Error(err)
			}
		})
		if _, err := r.copier.Keep(ctx, &skepv1.KeepImageRequest{Digest: image, Name: "app:1"}); err != nil {
			t.Fatal(err)
		}
		r.service("a", true)
		wantOn := func(what string, after time.Duration, want ...string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			r.mu.Lock()
			defer r.mu.Unlock()
			if d := gocmp.Diff(want, slices.Sorted(maps.Keys(r.has))); d != "" {
				t.Errorf("%s: %s", what, d)
			}
		}
		wantOn("at first", 5*time.Second, "a")
		wantOn("soon", 10*time.Second, "a", "b")
		r.update(func(tx *store.Tx) error {
			b := model.Clone(tx.Snapshot().Node("b"))
			b.Status.State = api.NodeStatus_DOWN
			return tx.Update(b)
		})
		wantOn("after a loss", 15*time.Second, "a", "b", "c")
		wantOn("later", time.Hour, "a", "b", "c")
		needed := func() []string {
			resp, err := r.copier.Needed(ctx, &skepv1.NeededImagesRequest{Digests: []string{image, "other"}})
			if err != nil {
				t.Error(err)
			}
			return resp.GetDigests()
		}
		if got := needed(); !gocmp.Equal(got, []string{image}) {
			t.Errorf("needed: %v", got)
		}
		r.update(func(tx *store.Tx) error { return tx.Remove(model.Services, "web") })
		if got := needed(); len(got) > 0 {
			t.Errorf("needed without a service: %v", got)
		}
		time.Sleep(time.Minute)
		if len(imagecopies.Kept(r.state.View())) != 1 {
			t.Error("forgotten at once")
		}
		time.Sleep(10 * time.Minute)
		if kept := imagecopies.Kept(r.state.View()); len(kept) != 0 {
			t.Errorf("not forgotten: %v", kept)
		}
		cancel()
		run.Wait()
	})
}

// TestPreferredSendersExpire: the leader kept one entry for every image that it ever copied.
func TestPreferredSendersExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRig(t).copier
		c.prefer("old", "a")
		time.Sleep(preferFor + time.Second)
		c.prefer("new", "b")
		if len(c.good) != 1 || c.good["new"].nodeID != "b" {
			t.Errorf("got %v", c.good)
		}
	})
}

func TestFindAnyCopy(t *testing.T) {
	req := &skepv1.FindImageRequest{Name: "app:1@" + image, AnyCopy: true}
	if found, err := newRig(t, "c").copier.Find(t.Context(), req); err != nil || found.GetNodeId() != "c" {
		t.Errorf("got %v, %v", found, err)
	}
	if _, err := newRig(t).copier.Find(t.Context(), req); model.KindOf(err) != model.NotFound {
		t.Errorf("an image that no node has: %v", err)
	}
}

// A node that asks for the manifest of another platform must not make the swarm forget where the image is.
func TestOtherPlatformIsNoLoss(t *testing.T) {
	r := newRig(t)
	r.service("a", false)
	r.update(func(tx *store.Tx) error { return imagecopies.Keep(tx, rand.Reader, image, "app:1", "b") })
	manifest := "sha256:" + strings.Repeat("b", 64)
	err := r.copier.Open(&skepv1.OpenImageFileRequest{Image: image, File: manifest, OnlyKept: true}, &answer{ctx: t.Context()})
	if model.KindOf(err) != model.Unavailable || !strings.Contains(err.Error(), "for another platform") {
		t.Errorf("%v", err)
	}
	r.has["b"] = true
	if from, err := r.open("a", true); err != nil || from != "b" || len(imagecopies.Kept(r.state.View())[image].GetNodeIds()) != 1 {
		t.Errorf("from %q, %v, kept: %v", from, err, imagecopies.Kept(r.state.View()))
	}
}

func TestKeepOnAnotherNodeCopiesOnlyKeptImages(t *testing.T) {
	r := newRig(t, "a")
	keepOn := func(nodeID string) error {
		_, err := r.copier.Keep(t.Context(), &skepv1.KeepImageRequest{Digest: image, Name: "app:1", NodeId: nodeID})
		return err
	}
	if err := keepOn("b"); model.KindOf(err) != model.NotFound || has(r, "b")() {
		t.Errorf("before it is kept: %v", err)
	}
	if err := keepOn(""); err != nil {
		t.Fatal(err)
	}
	if err := keepOn("b"); err != nil || !has(r, "b")() {
		t.Errorf("no copy: %v", err)
	}
}
