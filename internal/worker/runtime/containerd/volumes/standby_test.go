package volumes

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	random "math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/seed"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/quiesce"
	"github.com/skep-dev/skep/internal/worker/treecopy"
)

// standbyRig is the leader's part of a standby of the volumes "data" and "logs".
type standbyRig struct {
	*transfer

	// step is called before each write to a connection, and its error ends that. onPause runs in each pause.
	step    func() error
	onPause func()
	pauses  int
	// clock is the time of the current round, in seconds.
	clock int64

	next    uint32
	calls   [2]*skepv1.VolumeTransfer
	relays  [2][]*volumecall.Relay
	serving sync.WaitGroup
}

func newStandbyRig(t *testing.T) *standbyRig {
	t.Helper()
	r := &standbyRig{step: func() error { return nil }, onPause: func() {}}
	r.transfer = newTransfer(t, skepv1.VolumeTransfer_FAILOVER, 1, newNode(t), newNode(t), "old ", "")
	r.Standby = &skepv1.StandbyLocator{Id: strings.Repeat("s", 25)}
	t.Cleanup(r.disconnect)
	return r
}

// mountMemory mounts a file system in memory, which is not slowed by the writes of other tests.
func mountMemory(t *testing.T, dir, size string) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	succeed(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size))
	t.Cleanup(func() { succeed(t, unix.Unmount(dir, unix.MNT_DETACH)) })
}

type steppingConn struct {
	net.Conn

	rig *standbyRig
}

func (c steppingConn) Write(p []byte) (int, error) {
	if err := c.rig.step(); err != nil {
		return 0, errors.Join(err, c.Close())
	}
	return c.Conn.Write(p)
}

func (r *standbyRig) connect(ctx context.Context) {
	call := proto.CloneOf(r.VolumeTransfer)
	call.Standby.Directory, r.calls[r.next] = r.next, call
	for i, v := range call.GetVolumes() {
		v.NewId = rand.Text()
		one := proto.CloneOf(call)
		one.Volumes = one.GetVolumes()[i : i+1]
		serve := func(f func(context.Context, *skepv1.VolumeTransfer, *volumecall.Conn) error) *volumecall.Conn {
			near, far := net.Pipe()
			r.serving.Go(func() { _, _ = f(ctx, one, volumecall.New(steppingConn{far, r})), far.Close() })
			return volumecall.New(steppingConn{near, r})
		}
		r.relays[r.next] = append(r.relays[r.next], &volumecall.Relay{From: serve(r.from.SendVolume), To: serve(r.to.ReceiveVolume)})
	}
}

func (r *standbyRig) disconnect() {
	for _, relay := range append(r.relays[0], r.relays[1]...) {
		_ = relay.Close()
	}
	r.serving.Wait()
	clear(r.relays[:])
}

func (r *standbyRig) pass(ctx context.Context) error {
	if r.relays[r.next] == nil {
		r.connect(ctx)
	}
	for _, relay := range r.relays[r.next] {
		if err := relay.Round(ctx, 0, func(uint64) error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

// finishRound does all that follows the live pass.
func (r *standbyRig) finishRound(ctx context.Context) error {
	r.clock++
	call := r.calls[r.next]
	call.Standby.Time = timestamppb.New(time.Unix(r.clock, 0))
	capture, err := r.from.CaptureVolumes(ctx, call, func(ctx context.Context, read func(context.Context) error) error {
		r.pauses++
		r.onPause()
		return read(ctx)
	})
	if err == nil && capture.Changed {
		err = r.pass(ctx)
	}
	if err == nil {
		err = r.to.SealStandby(ctx, call)
	}
	if err == nil {
		r.next = 1 - r.next
	}
	return err
}

func (r *standbyRig) round(ctx context.Context) error {
	if err := r.pass(ctx); err != nil {
		return err
	}
	return r.finishRound(ctx)
}

// sealed returns the time and the content of the complete copy, and continues with the other directory.
func (r *standbyRig) sealed(t *testing.T) (clock int64, content string) {
	t.Helper()
	seal, _, err := r.to.DescribeStandby(t.Context(), r.VolumeTransfer)
	succeed(t, err)
	r.next = 1 - seal.GetDirectory()
	return seal.GetTime().GetSeconds(), contentOf(t, r.to.standbyCopy(r.VolumeTransfer, seal.GetDirectory(), ""))
}

// contentOf lists the files of both volumes in a directory, with their hashes.
func contentOf(t *testing.T, dir string) string {
	t.Helper()
	var list strings.Builder
	for _, root := range []string{"data/_data", "logs/_data"} {
		succeed(t, fs.WalkDir(os.DirFS(dir), root, func(path string, entry fs.DirEntry, err error) error {
			var data []byte
			if err == nil && !entry.IsDir() {
				data, err = os.ReadFile(filepath.Join(dir, path))
			}
			fmt.Fprintf(&list, "%s %x\n", path, xxh3.Hash(data))
			return err
		}))
	}
	return list.String()
}

// mapFile creates a file, and maps it for writing.
func mapFile(t *testing.T, path string, size int) []byte {
	t.Helper()
	f, err := os.Create(path)
	succeed(t, err)
	succeed(t, f.Truncate(int64(size)))
	mapped, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	succeed(t, errors.Join(err, f.Close()))
	t.Cleanup(func() { succeed(t, unix.Munmap(mapped)) })
	return mapped
}

// changeRandomly changes a file of a volume. Many of the changes fail, because their files do not exist.
func changeRandomly(rng *random.Rand, dir string) {
	path := func() string { return filepath.Join(dir, []string{"a", "b", "c", "a/x", "a/y", "b/x"}[rng.IntN(6)]) }
	switch rng.IntN(7) {
	case 0:
		_ = os.Mkdir(path(), 0o755)
	case 1:
		_ = os.RemoveAll(path())
	case 2:
		_ = os.Rename(path(), path())
	case 3:
		_ = os.Link(path(), path())
	case 4:
		_ = os.Truncate(path(), rng.Int64N(50_000))
	default:
		_ = os.WriteFile(path(), bytes.Repeat([]byte{byte(rng.Int())}, rng.IntN(50_000)), 0o600)
	}
}

// TestStandbySurvivesKills ends the rounds at random points, while both volumes keep changing. The sealed copy must
// always equal the volumes during the pause that its seal names.
func TestStandbySurvivesKills(t *testing.T) {
	slow.Skip(t)
	const kills = 500
	mountMemory(t, filepath.Dir(t.TempDir()), "1g") // the parent of the nodes' directories
	r, rng := newStandbyRig(t), random.New(random.NewPCG(seed.For(t), 0))
	mapped := mapFile(t, filepath.Join(r.from.data("data"), "mapped"), volumecall.BlockSize+50_000)
	instants := map[int64]string{}
	r.onPause = func() { instants[r.clock] = contentOf(t, r.from.cfg.Dir) }
	succeed(t, r.round(t.Context()))
	r.disconnect()
	var stepsLeft atomic.Int64
	var writing sync.Mutex
	r.step = func() error {
		writing.Lock()
		defer writing.Unlock()
		mapped[rng.IntN(20)*len(mapped)/20+20_000]++
		changeRandomly(rng, r.from.data([]string{"data", "logs"}[rng.IntN(2)]))
		if stepsLeft.Add(-1) < 0 {
			return errors.New("killed")
		}
		return nil
	}
	acknowledged, rounds := r.clock, 0
	for kill := range kills {
		stepsLeft.Store(rng.Int64N(120))
		r.to.afterWrite = r.step
		for r.round(t.Context()) == nil {
			acknowledged, rounds = r.clock, rounds+1
		}
		if r.disconnect(); stepsLeft.Load() >= 0 {
			t.Fatalf("before kill %d, a round has failed by itself", kill)
		}
		[]*node{r.from, r.to}[kill%2].restart(t)
		if at, content := r.sealed(t); at < acknowledged || content != instants[at] {
			t.Fatalf("after kill %d, the copy of round %d (acknowledged: %d) has\n%s\nwant\n%s", kill, at, acknowledged, content, instants[at])
		}
	}
	if t.Logf("%d rounds between %d kills", rounds, kills); rounds < kills/4 {
		t.Error("too few rounds have completed")
	}
}

func TestStandbyPausesOnlyForChanges(t *testing.T) {
	t.Parallel()
	r := newStandbyRig(t)
	mapped := mapFile(t, filepath.Join(r.from.data("logs"), "mapped"), 4096)
	succeed(t, os.Link(filepath.Join(r.from.data("data"), "f"), filepath.Join(r.from.data("data"), "g")))
	mapped[0]++
	time.Sleep(treecopy.SettleTime + 100*time.Millisecond)
	check := func(what string, pauses int) {
		t.Helper()
		if _, got := r.sealed(t); got != contentOf(t, r.from.cfg.Dir) || r.pauses != pauses {
			t.Errorf("%s: %d pauses, want %d; the copy has\n%s", what, r.pauses, pauses, got)
		}
	}
	succeed(t, r.round(t.Context()))
	check("idle", 0)
	succeed(t, r.pass(t.Context()))
	mapped[0]++
	succeed(t, r.finishRound(t.Context()))
	check("a write through mmap after the live pass", 1)
}

func TestStandbyGuardsItsSeal(t *testing.T) {
	mountMemory(t, filepath.Dir(t.TempDir()), "1g")
	r, ctx := newStandbyRig(t), t.Context()
	succeed(t, r.round(ctx))
	_, want := r.sealed(t)
	r.from.store(t, "data", "newer")

	for _, connection := range []string{"an open", "a new"} {
		r.next = 0
		if r.pass(ctx) == nil {
			t.Errorf("%s connection has written to the sealed directory", connection)
		}
		r.disconnect()
	}

	r.next = 1
	succeed(t, r.pass(ctx))
	delayed := r.calls[1]
	r.disconnect()
	succeed(t, r.pass(ctx))
	wantKind(t, "the seal of a former leader", r.to.SealStandby(ctx, delayed), model.Unavailable)

	_, err := r.from.CaptureVolumes(ctx, r.calls[1], func(context.Context, func(context.Context) error) error { return quiesce.ErrLimit })
	if err == nil || !strings.Contains(err.Error(), `"data/f"`) || !strings.Contains(err.Error(), "examples/postgres-ha") {
		t.Errorf("a capture beyond its limit: %v", err)
	}

	soon, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if err := r.install(soon); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a failover beside a connected receiver: %v", err)
	}
	if _, got := r.sealed(t); got != want {
		t.Errorf("the copy has\n%s\nwant\n%s", got, want)
	}
}

func TestStandbyLeavesSpace(t *testing.T) {
	mountMemory(t, filepath.Dir(t.TempDir()), "1g")
	r := newStandbyRig(t)
	mountMemory(t, r.to.cfg.Dir, "72m")
	succeed(t, r.round(t.Context()))
	_, want := r.sealed(t)
	r.from.store(t, "data", strings.Repeat("x", 12<<20))
	if r.round(t.Context()) == nil {
		t.Error("the round has used the reserve")
	}
	r.disconnect()
	free, err := freeBytes(r.to.cfg.Dir)
	if _, got := r.sealed(t); got != want || free < 71<<20 {
		t.Errorf("%d bytes are free (%v), and the copy has\n%s", free, err, got)
	}
}

// TestInterruptedFailover stops the installation after each write. Both repeating and undoing it must lose nothing.
func TestInterruptedFailover(t *testing.T) {
	mountMemory(t, filepath.Dir(t.TempDir()), "1g")
	for writes, interrupted := 0, true; interrupted; writes++ {
		for _, undo := range []bool{false, true} {
			r, left := newStandbyRig(t), writes
			succeed(t, errors.Join(r.round(t.Context()), r.round(t.Context())))
			r.from.store(t, "data", "not sealed")
			succeed(t, r.pass(t.Context()))
			r.disconnect()
			r.to.afterWrite = func() error {
				left--
				if left < 0 {
					return errors.New("killed")
				}
				return nil
			}
			interrupted = r.install(t.Context()) != nil
			if r.to.restart(t); undo {
				succeed(t, r.to.UndoTransfer(t.Context(), r.VolumeTransfer))
				r.Id, r.Volumes[0].NewId, r.Volumes[1].NewId = strings.Repeat("2", 25), strings.Repeat("3", 25), strings.Repeat("4", 25)
			}
			succeed(t, r.install(t.Context()))
			succeed(t, r.to.PurgeTransfer(t.Context(), &skepv1.VolumeTransfer{Id: r.GetStandby().GetId()}))
			for _, name := range []string{"data", "logs"} {
				if got, err := r.to.start(t, name); got != "old "+name {
					t.Errorf("after %d writes (undone: %v), volume %s has %q: %v", writes, undo, name, got, err)
				}
			}
		}
	}
}

// TestPartialFailover fails over the volumes of one standby in turn, as happens after their group has split.
func TestPartialFailover(t *testing.T) {
	mountMemory(t, filepath.Dir(t.TempDir()), "1g")
	r := newStandbyRig(t)
	succeed(t, r.round(t.Context()))
	r.disconnect()
	all := r.GetVolumes()
	for i, v := range all {
		r.Id, r.Volumes = fmt.Sprintf("%025d", i), all[i:i+1]
		seal, _, err := r.to.DescribeStandby(t.Context(), r.VolumeTransfer)
		if err != nil || len(seal.GetVolumes()) != len(all)-i {
			t.Fatalf("before the failover of %s, the standby has %v: %v", v.GetName(), seal, err)
		}
		succeed(t, r.install(t.Context()))
		r.to.restart(t)
		if got, err := r.to.start(t, v.GetName()); got != "old "+v.GetName() {
			t.Errorf("volume %s has %q: %v", v.GetName(), got, err)
		}
	}
}

// The source of a recovery has no standby, and must still get its volumes back.
func TestUndoUnlocksSourceOfRecovery(t *testing.T) {
	r := newSealedRig(t)
	r.disconnect()
	r.Kind = skepv1.VolumeTransfer_RESTORE
	succeed(t, errors.Join(r.lock(t.Context()), r.undo(t.Context())))
	if got, err := r.from.start(t, "data"); err != nil || got != "old data" {
		t.Errorf("a container finds %q, %v", got, err)
	}
}
