package containerd_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	ctd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/google/go-cmp/cmp"
	reference "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/seed"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd"
)

// places is a network that only records its members.
type places struct {
	mu   sync.Mutex
	here map[string]bool
}

func (p *places) Attach(ctx context.Context, req runtime.SandboxRequest) (runtime.Sandbox, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.here[req.ContainerID] = true
	return runtime.Sandbox{}, ctx.Err()
}

func (p *places) Detach(_ context.Context, id string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.here, id)
	return nil
}

func (*places) AwaitDelivery(context.Context, string) {}

func (p *places) Retain(_ context.Context, ids []string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.here, func(id string, _ bool) bool { return !strings.Contains(strings.Join(ids, " "), id) })
	return nil
}

// traces lists everything that containers can leave on a node, by location.
func (b *bench) traces(t *testing.T, net *places) map[string][]string {
	t.Helper()
	out := map[string][]string{}
	for name, pattern := range map[string]string{
		"runtime states": "run/r/*/*", "directories": "containers/*", "files": "run/f/*", "fifos": "run/x/*", "volumes": "volumes/*",
		"records": "records/*/*", "bundles": "run/c/io.containerd.runtime.v2.task/*/*",
	} {
		found, err := filepath.Glob(filepath.Join(b.cfg.Root, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range found {
			if name != "bundles" || len(filepath.Base(f)) == 64 { // otherwise it belongs to a shim, which lingers
				out[name] = append(out[name], filepath.Base(f))
			}
		}
	}
	for _, pattern := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/*"} {
		found, _ := filepath.Glob(pattern + b.cfg.CgroupParent + "/*/cgroup.procs")
		out["cgroups"] = append(out["cgroups"], found...)
	}
	mounts, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(mounts)) {
		if f := strings.Fields(line); strings.HasPrefix(f[4], b.cfg.Root+"/") {
			out["mounts"] = append(out["mounts"], f[4])
		}
	}
	net.mu.Lock()
	for id := range net.here {
		out["networks"] = append(out["networks"], id)
	}
	net.mu.Unlock()
	ctx := namespaces.WithNamespace(t.Context(), "skep")
	client, err := ctd.New(filepath.Join(b.cfg.Root, "run/containerd.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	if err := client.SnapshotService("overlayfs").Walk(ctx, func(_ context.Context, i snapshots.Info) error {
		if i.Kind != snapshots.KindCommitted {
			out["snapshots"] = append(out["snapshots"], i.Name)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	known, err := client.ContainerService().List(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range known {
		out["containers"] = append(out["containers"], c.ID)
	}
	leases, err := client.LeasesService().List(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range leases {
		out["leases"] = append(out["leases"], l.ID)
	}
	maps.DeleteFunc(out, func(_ string, l []string) bool { return len(l) == 0 })
	return out
}

// A client may cancel creating, starting or using a container at any moment, and the daemon or containerd may exit.
// Once the container is removed, nothing of it is left.
func TestCancelledOperationsLeaveNothing(t *testing.T) {
	slow.Skip(t)
	net := &places{here: map[string]bool{}}
	b := newBench(t, func(c *containerd.Config) { c.Network = net }).withBusybox(t)
	b.output(t, "true", container.Config{}, container.HostConfig{}) // its shim stays
	before := b.traces(t, net)
	shop := newRegistry(t, "")
	r := rand.New(rand.NewPCG(seed.For(t), 0))
	for round := range 6 {
		var group sync.WaitGroup
		for i := range 12 {
			name, after := fmt.Sprintf("cut-%d-%d", round, i), time.Duration(r.IntN(150))*time.Millisecond
			group.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), after)
				defer cancel()
				if i%4 == 0 {
					_ = b.Pull(ctx, b.offer(t, shop, name), "", nil, nil) // what it fetched is looked for below
				}
				b.useUntilDone(ctx, name)
				b.gone(t, name)
			})
		}
		if round == 3 { // with all of that going on
			time.Sleep(time.Duration(r.IntN(100)) * time.Millisecond)
			b.stop()
			group.Wait()
			b.start(t)
			for i := range 12 {
				b.gone(t, fmt.Sprintf("cut-%d-%d", round, i))
			}
		}
		if round == 4 {
			time.Sleep(time.Duration(r.IntN(100)) * time.Millisecond)
			if err := unix.Kill(b.containerdPID(t), unix.SIGKILL); err != nil {
				t.Fatal(err)
			}
			group.Wait()
			for i := range 12 {
				b.gone(t, fmt.Sprintf("cut-%d-%d", round, i))
			}
		}
		group.Wait()
	}
	if err := b.Sweep(t.Context()); err != nil { // as Run does, every minute
		t.Error(err)
	}
	if diff := cmp.Diff(before, b.traces(t, net)); diff != "" {
		t.Errorf("left on the node:\n%s", diff)
	}
}

// offer puts an image of its own into a registry and returns its reference.
func (b *bench) offer(t *testing.T, registry, name string) string {
	t.Helper()
	ref, err := reference.ParseReference(registry + "/" + name)
	if err == nil {
		err = remote.Write(ref, busybox(t, v1.Config{Labels: map[string]string{"name": name}}))
	}
	if err != nil {
		t.Error(err)
	}
	return registry + "/" + name
}

// useUntilDone creates, starts and uses a container until ctx is done.
func (b *bench) useUntilDone(ctx context.Context, name string) {
	id, _, err := b.Create(ctx, runtime.CreateOptions{
		Name: name, Config: &container.Config{Image: "busybox", Cmd: []string{"sleep", "1000"}, Volumes: map[string]struct{}{"/data": {}}},
		Files: []runtime.File{{Path: "k", Mode: 0o400, Data: []byte("x")}},
	})
	if err != nil || b.Start(ctx, id) != nil {
		return
	}
	for ctx.Err() == nil {
		x, err := b.ExecCreate(ctx, id, &container.ExecCreateRequest{Cmd: []string{"true"}})
		if err != nil || b.ExecStart(ctx, x, runtime.Stdio{Stdout: &safeBuffer{}}) != nil {
			return
		}
	}
}

// gone removes a container if there is one.
func (b *bench) gone(t *testing.T, name string) {
	t.Helper()
	err := b.Remove(context.Background(), name, true, true)
	if err != nil && model.KindOf(err) != model.NotFound && model.KindOf(err) != model.Unavailable && !errors.Is(err, context.Canceled) {
		t.Errorf("remove %s: %v", name, err)
	}
}

// TestExecLeavesNoPipesWhenContainerdDies kills containerd while a client waits for an exec.
func TestExecLeavesNoPipesWhenContainerdDies(t *testing.T) {
	net := &places{here: map[string]bool{}}
	b := newBench(t, func(c *containerd.Config) { c.Network = net }).withBusybox(t)
	id, _, err := b.Create(t.Context(), runtime.CreateOptions{Config: &container.Config{Image: "busybox", Cmd: []string{"sleep", "1000"}}})
	if err == nil {
		err = b.Start(t.Context(), id)
	}
	if err != nil {
		t.Fatal(err)
	}
	x, err := b.ExecCreate(t.Context(), id, &container.ExecCreateRequest{Cmd: []string{"sh", "-c", "echo running; sleep 1000"}})
	if err != nil {
		t.Fatal(err)
	}
	output, stdout := io.Pipe()
	defer output.Close()
	ended := make(chan error, 1)
	go func() {
		ended <- b.ExecStart(t.Context(), x, runtime.Stdio{Stdout: stdout})
		_ = stdout.Close()
	}()
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		t.Fatal(err, <-ended)
	}
	if err := unix.Kill(b.containerdPID(t), unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) { // until containerd has been restarted
		err := b.Remove(t.Context(), id, true, true)
		if err == nil {
			break
		} else if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	<-ended
	if left := b.traces(t, net)["fifos"]; len(left) > 0 {
		t.Errorf("pipes are left: %v", left)
	}
}
