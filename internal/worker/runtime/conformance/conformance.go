// Package conformance holds every container runtime to the same behaviour. It is a list
// of cases over runtime.Engine; the tests of each implementation run them. Cases own the
// engine they are given while they run and leave nothing in it; they do no I/O of their
// own and may run in a testing/synctest bubble.
package conformance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TB is the part of [testing.TB] that cases use.
type TB interface {
	Helper()
	Context() context.Context
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// Programs are the commands that an implementation understands.
type Programs struct {
	// Image is a reference whose image is present.
	Image string
	// Forever runs until it receives a stop signal, and then exits within a second.
	Forever []string
	// IgnoresStop runs until it is killed.
	IgnoresStop []string
	// Exit ends at once with a code.
	Exit func(code int) []string
	// Print writes one line to standard output and one to standard error, and ends with 0.
	Print func(out, err string) []string
	// Missing cannot be started.
	Missing []string
}

// Case is one requirement.
type Case struct {
	Name string
	Run  func(t TB, e runtime.Engine, p Programs)
}

// Cases returns every case.
func Cases() []Case {
	return []Case{
		{"life", life},
		{"lookup", lookup},
		{"names are taken", names},
		{"impossible settings", impossible},
		{"root is asked about", root},
		{"start twice, stop twice", idempotence},
		{"failing start", failingStart},
		{"stop kills after the grace", grace},
		{"kill", kill},
		{"removal", removal},
		{"wait conditions", waits},
		{"pause", pause},
		{"rename", rename},
		{"update", update},
		{"logs", logs},
		{"log servers", logServers},
		{"exec", exec},
		{"events", watch},
		{"images", images},
		{"volumes", volumes},
		{"volumes with options", volumeOptions},
		{"list is newest first", order},
		{"inspect says what holds", defaults},
		{"a restarting container runs", restarting},
		{"a restart removes nothing", restart},
	}
}

// bench wraps an engine with helpers that the cases share.
type bench struct {
	TB
	e   runtime.Engine
	p   Programs
	ctx context.Context //nolint:containedctx // of one case
}

func newBench(t TB, e runtime.Engine, p Programs) *bench {
	return &bench{TB: t, e: e, p: p, ctx: t.Context()}
}

func (b *bench) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatalf("unexpected error: %v", err)
	}
}

func (b *bench) kind(err error, want model.Kind, text string) {
	b.Helper()
	if err == nil || model.KindOf(err) != want || !strings.Contains(err.Error(), text) {
		b.Errorf("error %v (kind %v), want kind %v with %q", err, model.KindOf(err), want, text)
	}
}

func (b *bench) create(name string, cmd []string, host *container.HostConfig) string {
	b.Helper()
	id, _, err := b.e.Create(b.ctx, runtime.CreateOptions{
		Name: name, Config: &container.Config{Image: b.p.Image, Cmd: cmd, Labels: map[string]string{"case": "1"}}, HostConfig: host,
	})
	b.must(err)
	return id
}

func (b *bench) run(name string, cmd []string) string {
	b.Helper()
	id := b.create(name, cmd, nil)
	b.must(b.e.Start(b.ctx, id))
	return id
}

func (b *bench) state(id string) container.State {
	b.Helper()
	c, err := b.e.Inspect(b.ctx, id)
	b.must(err)
	return *c.State
}

func (b *bench) await(id string) int {
	b.Helper()
	ch, err := b.e.Wait(b.ctx, id, container.WaitConditionNotRunning)
	b.must(err)
	r := <-ch
	b.must(r.Err)
	return r.ExitCode
}

func (b *bench) remove(ids ...string) {
	b.Helper()
	for _, id := range ids {
		b.must(b.e.Remove(b.ctx, id, true, true))
	}
}

func life(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("bee", p.Forever, nil)
	if s := b.state(id); s.Status != container.StateCreated || s.Running {
		t.Errorf("after create: %+v", s)
	}
	b.must(e.Start(b.ctx, id))
	if s := b.state(id); s.Status != container.StateRunning || !s.Running || s.Pid == 0 {
		t.Errorf("after start: %+v", s)
	}
	b.must(e.Stop(b.ctx, id, "", nil))
	if s := b.state(id); s.Status != container.StateExited || s.Running || s.Pid != 0 {
		t.Errorf("after stop: %+v", s)
	}
	b.must(e.Start(b.ctx, id))
	if s := b.state(id); !s.Running {
		t.Errorf("after another start: %+v", s)
	}
	b.remove(id)
	_, err := e.Inspect(b.ctx, id)
	b.kind(err, model.NotFound, "No such container: "+id)

	for _, code := range []int{0, 1, 42, 255} {
		id := b.run("", p.Exit(code))
		if got := b.await(id); got != code {
			t.Errorf("exit code %d, want %d", got, code)
		}
		b.remove(id)
	}
}

func lookup(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("finder", p.Forever, nil)
	for _, ref := range []string{id, "finder", "/finder", id[:12]} {
		c, err := e.Inspect(b.ctx, ref)
		if err != nil || c.ID != id || c.Name != "/finder" || c.Image == "" {
			t.Errorf("%s: %v", ref, err)
		}
	}
	_, err := e.Inspect(b.ctx, "find")
	b.kind(err, model.NotFound, "No such container: find")
	b.remove(id)
	_, _, err = e.Create(b.ctx, runtime.CreateOptions{Config: &container.Config{Image: "no-such-image:9"}})
	b.kind(err, model.NotFound, "No such image: no-such-image:9")
	_, _, err = e.Create(b.ctx, runtime.CreateOptions{
		Config:     &container.Config{Image: p.Image, Cmd: p.Forever},
		HostConfig: &container.HostConfig{LogConfig: container.LogConfig{Type: "smoke-signals"}},
	})
	b.kind(err, model.Invalid, "no log driver named 'smoke-signals' is registered")
}

func names(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("queen", p.Forever, nil)
	opts := runtime.CreateOptions{Name: "queen", Config: &container.Config{Image: p.Image, Cmd: p.Forever}}
	_, _, err := e.Create(b.ctx, opts)
	b.kind(err, model.Exists, "is already in use by container")
	opts.Name = "not a name"
	_, _, err = e.Create(b.ctx, opts)
	b.kind(err, model.Invalid, "Invalid container name")
	b.remove(id)
	b.remove(b.create("queen", p.Forever, nil))
}

// root: OnRoot is called for a container that starts as root, and for no other.
func root(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	refusal := errors.New("not as root")
	for user, asked := range map[string]bool{"": true, "0:5": true, "1000": false, "1000:0": false} {
		id, _, err := e.Create(b.ctx, runtime.CreateOptions{
			Config: &container.Config{Image: p.Image, Cmd: p.Forever, User: user}, OnRoot: func() error { return refusal },
		})
		if errors.Is(err, refusal) != asked || !asked && err != nil {
			t.Errorf("user %q: %v, want it refused: %v", user, err, asked)
		}
		if err == nil {
			b.remove(id)
		}
	}
	if list, err := e.List(b.ctx); err != nil || len(list) > 0 {
		t.Errorf("what was refused left %d containers: %v", len(list), err)
	}
}

func impossible(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	for text, host := range map[string]container.HostConfig{
		"invalid IPC mode: queen":                              {IpcMode: "queen"},
		"invalid PID mode: container":                          {PidMode: "container"},
		"invalid UTS mode: queen":                              {UTSMode: "queen"},
		"invalid cgroup namespace mode: queen":                 {CgroupnsMode: "queen"},
		"the empty string is not permitted as an annotation":   {Annotations: map[string]string{"": "a"}},
		"invalid CPU shares (-1): value must be a positive in": {Resources: container.Resources{CPUShares: -1}},
	} {
		_, _, err := e.Create(b.ctx, runtime.CreateOptions{Config: &container.Config{Image: p.Image, Cmd: p.Forever}, HostConfig: &host})
		b.kind(err, model.Invalid, text)
	}
}

func idempotence(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.Forever)
	if err := e.Start(b.ctx, id); !errors.Is(err, runtime.ErrNotModified) {
		t.Errorf("second start: %v", err)
	}
	b.must(e.Stop(b.ctx, id, "", nil))
	if err := e.Stop(b.ctx, id, "", nil); !errors.Is(err, runtime.ErrNotModified) {
		t.Errorf("second stop: %v", err)
	}
	b.remove(id)
}

func failingStart(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("", p.Missing, nil)
	if err := e.Start(b.ctx, id); err == nil {
		t.Errorf("start of a missing program succeeded")
	}
	if s := b.state(id); s.Running || s.Error == "" || s.ExitCode == 0 {
		t.Errorf("after a failed start: %+v", s)
	}
	b.remove(id)
}

func grace(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.IgnoresStop)
	start := time.Now()
	wait := time.Second
	b.must(e.Stop(b.ctx, id, "", &wait))
	if s := b.state(id); s.ExitCode != 137 || time.Since(start) < wait {
		t.Errorf("%+v after %v", s, time.Since(start))
	}
	b.remove(id)
}

func kill(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.Forever)
	b.kind(e.Kill(b.ctx, id, "NOPE"), model.Invalid, "invalid signal: NOPE")
	b.must(e.Kill(b.ctx, id, "KILL"))
	if s := b.state(id); s.Running || s.ExitCode != 137 { // the caller of Kill may remove the container next
		t.Errorf("a killed container: %+v", s)
	}
	b.kind(e.Kill(b.ctx, id, "KILL"), model.Conflict, "is not running")
	b.remove(id)
}

func removal(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.Forever)
	b.kind(e.Remove(b.ctx, id, false, false), model.Conflict, "container is running")
	gone, err := e.Wait(b.ctx, id, container.WaitConditionRemoved)
	b.must(err)
	b.must(e.Remove(b.ctx, id, true, false))
	<-gone
	b.kind(e.Remove(b.ctx, id, true, false), model.NotFound, "No such container")
	self := b.create("", p.Exit(0), &container.HostConfig{AutoRemove: true})
	gone, err = e.Wait(b.ctx, self, container.WaitConditionRemoved)
	b.must(err)
	b.must(e.Start(b.ctx, self))
	if r := <-gone; r.ExitCode != 0 || r.Err != nil {
		t.Errorf("auto-removed: %+v", r)
	}
}

func waits(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("", p.Exit(3), nil)
	if code := b.await(id); code != 0 {
		t.Errorf("not running before the start: %d", code)
	}
	next, err := e.Wait(b.ctx, id, container.WaitConditionNextExit)
	b.must(err)
	b.must(e.Start(b.ctx, id))
	if r := <-next; r.ExitCode != 3 || r.Err != nil {
		t.Errorf("next exit: %+v", r)
	}
	ctx, cancel := context.WithCancel(b.ctx)
	next, err = e.Wait(ctx, id, container.WaitConditionNextExit)
	b.must(err)
	cancel()
	if r := <-next; r.Err == nil {
		t.Errorf("cancelled wait: %+v", r)
	}
	b.remove(id)
}

func pause(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.Forever)
	b.kind(e.Unpause(b.ctx, id), model.Conflict, "is not paused")
	b.must(e.Pause(b.ctx, id))
	if s := b.state(id); s.Status != container.StatePaused || !s.Paused || !s.Running {
		t.Errorf("%+v", s)
	}
	b.kind(e.Pause(b.ctx, id), model.Conflict, "already paused")
	_, err := e.ExecCreate(b.ctx, id, &container.ExecCreateRequest{Cmd: p.Exit(0)})
	b.kind(err, model.Conflict, "is paused, unpause the container before exec")
	b.must(e.Unpause(b.ctx, id))
	if s := b.state(id); s.Status != container.StateRunning || s.Paused {
		t.Errorf("%+v", s)
	}
	b.must(e.Stop(b.ctx, id, "", nil))
	b.kind(e.Pause(b.ctx, id), model.Conflict, "is not running")
	b.remove(id)
}

func rename(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id, other := b.create("old", p.Forever, nil), b.create("taken", p.Forever, nil)
	b.must(e.Rename(b.ctx, "old", "new"))
	if c, err := e.Inspect(b.ctx, "new"); err != nil || c.ID != id || c.Name != "/new" {
		t.Errorf("%v", err)
	}
	_, err := e.Inspect(b.ctx, "old")
	b.kind(err, model.NotFound, "No such container")
	b.kind(e.Rename(b.ctx, id, "taken"), model.Exists, "already in use")
	b.remove(id, other)
}

// update: a limit of 0 keeps the current value, except the PID limit, whose pointer distinguishes 0 from unset.
func update(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("", p.Forever, nil)
	disk := []*blkiodev.ThrottleDevice{{Path: "/dev/null", Rate: 5 << 20}}
	for _, c := range []struct{ change, want container.Resources }{
		{container.Resources{CPUQuota: 20000, PidsLimit: new(int64(32))}, container.Resources{CPUQuota: 20000, PidsLimit: new(int64(32))}},
		{
			container.Resources{BlkioDeviceReadBps: disk}, container.Resources{CPUQuota: 20000, PidsLimit: new(int64(32)), BlkioDeviceReadBps: disk},
		},
		{
			container.Resources{CPUQuota: -1, PidsLimit: new(int64(-2))},
			container.Resources{CPUQuota: -1, PidsLimit: new(int64(0)), BlkioDeviceReadBps: disk},
		},
	} {
		b.must(e.Update(b.ctx, id, container.UpdateConfig{Resources: c.change}))
		i, err := e.Inspect(b.ctx, id)
		b.must(err)
		got := i.HostConfig.Resources
		if got.CPUQuota != c.want.CPUQuota || got.PidsLimit == nil || *got.PidsLimit != *c.want.PidsLimit ||
			len(got.BlkioDeviceReadBps) != len(c.want.BlkioDeviceReadBps) {
			t.Errorf("%+v: %+v", c.want, got)
		}
	}
	b.remove(id)
}

func logs(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.Print("to stdout", "to stderr"))
	b.await(id)
	read := func(opts runtime.LogOptions) string {
		b.Helper()
		var lines []string
		b.must(e.Logs(b.ctx, id, opts, func(l runtime.LogLine) error {
			lines = append(lines, fmt.Sprintf("%t:%s", l.Stderr, l.Data))
			return nil
		}))
		slices.Sort(lines)
		return strings.Join(lines, "")
	}
	both := runtime.LogOptions{Stdout: true, Stderr: true, Tail: -1}
	follow, none := both, both
	follow.Follow, none.Tail = true, 0
	for _, c := range []struct {
		opts runtime.LogOptions
		want string
	}{
		{both, "false:to stdout\ntrue:to stderr\n"},
		{runtime.LogOptions{Stdout: true, Tail: -1}, "false:to stdout\n"},
		{follow, "false:to stdout\ntrue:to stderr\n"},
		{none, ""},
	} {
		if got := read(c.opts); got != c.want {
			t.Errorf("%+v: %q, want %q", c.opts, got, c.want)
		}
	}
	b.remove(id)
}

// logServers: an unreachable log server blocks nothing, and the node keeps the log for `docker logs`.
func logServers(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	for _, hidden := range []string{"false", "true"} {
		id := b.create("", p.Print("to syslog", ""), &container.HostConfig{LogConfig: container.LogConfig{
			Type: "syslog", Config: map[string]string{"syslog-address": "unixgram:///nowhere/syslog", "cache-disabled": hidden},
		}})
		b.must(e.Start(b.ctx, id))
		b.await(id)
		got := ""
		err := e.Logs(b.ctx, id, runtime.LogOptions{Stdout: true, Tail: -1}, func(l runtime.LogLine) error {
			got += string(l.Data)
			return nil
		})
		if hidden == "true" {
			b.kind(err, model.Unimplemented, "configured logging driver does not support reading")
		} else if got != "to syslog\n" || err != nil {
			t.Errorf("%q, %v", got, err)
		}
		b.remove(id)
	}
}

func exec(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.run("", p.Forever)
	x, err := e.ExecCreate(b.ctx, id, &container.ExecCreateRequest{Cmd: p.Print("hi", "ho"), AttachStdout: true})
	b.must(err)
	if i, err := e.ExecInspect(b.ctx, x); err != nil || i.Running || i.ExitCode != nil || i.ContainerID != id {
		t.Errorf("before the start: %+v, %v", i, err)
	}
	var out, errs strings.Builder
	b.must(e.ExecStart(b.ctx, x, runtime.Stdio{Stdout: &out, Stderr: &errs}))
	if i, err := e.ExecInspect(b.ctx, x); err != nil || i.Running || i.ExitCode == nil || *i.ExitCode != 0 {
		t.Errorf("after the end: %+v, %v", i, err)
	}
	if out.String() != "hi\n" || errs.String() != "ho\n" {
		t.Errorf("output %q, %q", out.String(), errs.String())
	}
	b.kind(e.ExecStart(b.ctx, x, runtime.Stdio{}), model.Conflict, "already run")
	_, err = e.ExecCreate(b.ctx, id, &container.ExecCreateRequest{})
	b.kind(err, model.Invalid, "No exec command specified")
	_, err = e.ExecInspect(b.ctx, "nope")
	b.kind(err, model.NotFound, "No such exec instance: nope")
	b.must(e.Stop(b.ctx, id, "", nil))
	_, err = e.ExecCreate(b.ctx, id, &container.ExecCreateRequest{Cmd: p.Exit(0)})
	b.kind(err, model.Conflict, "is not running")
	if i, err := e.ExecInspect(b.ctx, x); err != nil || i.ExitCode == nil { // the client that started it queries its exit code
		t.Errorf("after the end of the container: %+v, %v", i, err)
	}
	b.kind(e.ExecResize(b.ctx, x, 80, 25), model.Conflict, "is not running")
	b.remove(id)
	_, err = e.ExecInspect(b.ctx, x)
	b.kind(err, model.NotFound, "No such exec instance")
}

func watch(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	ctx, cancel := context.WithCancel(b.ctx)
	messages, errs := e.Events(ctx)
	id := b.run("seen", p.Exit(7))
	b.await(id)
	b.remove(id)
	var got []events.Action
	for m := range messages {
		if m.Actor.ID != id {
			continue
		}
		got = append(got, m.Action)
		a := m.Actor.Attributes
		if m.Type != events.ContainerEventType || m.Scope != "local" || m.TimeNano == 0 || a["name"] != "seen" || a["image"] != p.Image ||
			a["case"] != "1" {
			t.Errorf("%+v", m)
		}
		if m.Action == events.ActionDie && (a["exitCode"] != "7" || a["restarting"] != "") {
			t.Errorf("%+v", m)
		}
		if m.Action == events.ActionDestroy {
			break
		}
	}
	if want := []events.Action{"create", "start", "die", "destroy"}; !slices.Equal(got, want) {
		t.Errorf("events %v, want %v", got, want)
	}
	cancel()
	if err := <-errs; !errors.Is(err, context.Canceled) {
		t.Errorf("after the end: %v", err)
	}
}

func images(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	i, err := e.InspectImage(b.ctx, p.Image)
	b.must(err)
	for _, ref := range []string{i.ID, strings.TrimPrefix(i.ID, "sha256:")[:12]} {
		if x, err := e.InspectImage(b.ctx, ref); err != nil || x.ID != i.ID {
			t.Errorf("%s: %v", ref, err)
		}
	}
	_, err = e.InspectImage(b.ctx, "absent:1")
	b.kind(err, model.NotFound, "No such image: absent:1")
	b.must(e.Tag(b.ctx, p.Image, "alias:2"))
	if x, err := e.InspectImage(b.ctx, "docker.io/library/alias:2"); err != nil || x.ID != i.ID || !slices.Contains(x.RepoTags, "alias:2") {
		t.Errorf("alias: %v", err)
	}
	gone, err := e.RemoveImage(b.ctx, "alias:2", false)
	if err != nil || len(gone) != 1 || gone[0].Untagged != "alias:2" {
		t.Errorf("%+v, %v", gone, err)
	}
	id := b.create("", p.Forever, nil)
	_, err = e.RemoveImage(b.ctx, p.Image, false)
	b.kind(err, model.Conflict, "conflict: unable to")
	b.remove(id)
	list, err := e.ListImages(b.ctx)
	if err != nil || !slices.ContainsFunc(list, func(s image.Summary) bool { return s.ID == i.ID }) {
		t.Errorf("%+v, %v", list, err)
	}
}

func volumes(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	v, err := e.CreateVolume(b.ctx, volume.CreateRequest{Name: "jar", Labels: map[string]string{"k": "v"}})
	b.must(err)
	if again, err := e.CreateVolume(b.ctx, volume.CreateRequest{Name: "jar"}); err != nil || again.Mountpoint != v.Mountpoint {
		t.Errorf("again: %v", err)
	}
	_, err = e.InspectVolume(b.ctx, "nope")
	b.kind(err, model.NotFound, "get nope: no such volume")
	id := b.create("", p.Forever, &container.HostConfig{Mounts: []mount.Mount{
		{Type: mount.TypeVolume, Source: "jar", Target: "/jar"}, {Type: mount.TypeVolume, Target: "/anon"},
	}})
	b.kind(e.RemoveVolume(b.ctx, "jar", false), model.Conflict, "remove jar: volume is in use - ["+id)
	list, err := e.ListVolumes(b.ctx)
	if err != nil || len(list) != 2 {
		t.Errorf("%d volumes, %v", len(list), err)
	}
	b.remove(id)
	if names, _, err := e.PruneVolumes(b.ctx, runtime.PruneOptions{}); err != nil || len(names) != 0 {
		t.Errorf("pruned %v, %v", names, err)
	}
	if names, _, err := e.PruneVolumes(b.ctx, runtime.PruneOptions{All: true}); err != nil || !slices.Equal(names, []string{"jar"}) {
		t.Errorf("pruned %v, %v", names, err)
	}
}

// volumeOptions: a file system is mounted while a container uses it, and is removed only explicitly, by name.
func volumeOptions(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	tmpfs := map[string]string{"type": "tmpfs", "device": "tmpfs", "o": "size=1m,mode=0750"}
	v, err := e.CreateVolume(b.ctx, volume.CreateRequest{Name: "cache", DriverOpts: tmpfs})
	b.must(err)
	if v.Options["o"] != tmpfs["o"] {
		t.Errorf("options %v", v.Options)
	}
	_, err = e.CreateVolume(b.ctx, volume.CreateRequest{Name: "x", DriverOpts: map[string]string{"colour": "red"}})
	b.kind(err, model.Invalid, `invalid option: "colour"`)
	_, err = e.CreateVolume(b.ctx, volume.CreateRequest{Name: "x", Driver: "absent"})
	b.kind(err, model.NotFound, `plugin "absent" not found`)
	share, err := e.CreateVolume(b.ctx,
		volume.CreateRequest{Name: "share", DriverOpts: map[string]string{"type": "cifs", "device": "//h/s", "o": "password=secret"}})
	if err != nil || strings.Contains(share.Options["o"], "secret") {
		t.Errorf("%+v, %v", share, err)
	}
	id := b.create("", p.Forever, &container.HostConfig{Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: "cache", Target: "/cache"}}})
	b.must(e.Start(b.ctx, id))
	b.kind(e.RemoveVolume(b.ctx, "cache", false), model.Conflict, "remove cache: volume is in use - ["+id)
	b.remove(id)
	if names, _, err := e.PruneVolumes(b.ctx, runtime.PruneOptions{All: true}); err != nil || len(names) != 0 {
		t.Errorf("pruned %v, %v", names, err)
	}
	b.must(e.RemoveVolume(b.ctx, "cache", false))
	b.must(e.RemoveVolume(b.ctx, "share", false))
}

func order(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	var ids []string
	for range 3 {
		ids = append(ids, b.create("", p.Forever, nil))
	}
	list, err := e.List(b.ctx)
	b.must(err)
	var got []string
	for _, c := range list {
		got = append(got, c.ID)
	}
	slices.Reverse(got)
	if !slices.Equal(got, ids) {
		t.Errorf("list %v, want %v", got, ids)
	}
	b.remove(ids...)
}

// defaults: inspect shows the effective defaults of settings that the client left unset.
func defaults(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("", p.Forever, nil)
	c, err := e.Inspect(b.ctx, id)
	b.must(err)
	h := c.HostConfig
	if h.NetworkMode != "bridge" || h.IpcMode != "private" || h.CgroupnsMode == "" || h.Runtime == "" || h.RestartPolicy.Name != "no" ||
		h.LogConfig.Type == "" {
		t.Errorf("host configuration %+v", h)
	}
	if h.LogConfig.Config == nil || h.PortBindings == nil || h.DNS == nil || len(h.MaskedPaths) == 0 || len(h.ReadonlyPaths) == 0 ||
		c.Config.Labels == nil || c.Config.Env == nil || c.Mounts == nil || c.GraphDriver == nil {
		t.Errorf("null for an empty list or object: %+v, %+v", h, c)
	}
	if c.NetworkSettings.Networks["bridge"] == nil {
		t.Errorf("networks %+v", c.NetworkSettings.Networks)
	}
	again, _, err := e.Create(b.ctx, runtime.CreateOptions{Config: c.Config, HostConfig: h})
	b.must(err)
	b.remove(id, again)
}

func restarting(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("", p.Exit(3), &container.HostConfig{RestartPolicy: container.RestartPolicy{Name: "always"}})
	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	messages, _ := e.Events(ctx)
	b.must(e.Start(b.ctx, id))
	for m := range messages {
		if m.Actor.ID == id && m.Action == events.ActionDie {
			if m.Actor.Attributes["restarting"] != "true" {
				t.Errorf("%+v", m)
			}
			break
		}
	}
	s := b.state(id)
	for s.Status != container.StateRestarting && b.ctx.Err() == nil {
		time.Sleep(time.Millisecond)
		s = b.state(id)
	}
	if !s.Running || !s.Restarting || s.ExitCode != 3 {
		t.Errorf("%+v", s)
	}
	b.kind(e.Remove(b.ctx, id, false, false), model.Conflict, "cannot remove container")
	b.remove(id)
}

// restart: a container with AutoRemove survives a restart.
func restart(t TB, e runtime.Engine, p Programs) {
	b := newBench(t, e, p)
	id := b.create("", p.Forever, &container.HostConfig{AutoRemove: true})
	b.must(e.Start(b.ctx, id))
	b.must(e.Restart(b.ctx, id, "", nil))
	if s := b.state(id); !s.Running {
		t.Errorf("%+v", s)
	}
	gone, err := e.Wait(b.ctx, id, container.WaitConditionRemoved)
	b.must(err)
	b.must(e.Stop(b.ctx, id, "", nil))
	<-gone
}
