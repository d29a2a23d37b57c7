package volumes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	move    = skepv1.VolumeTransfer_MOVE
	restore = skepv1.VolumeTransfer_RESTORE
	revert  = skepv1.VolumeTransfer_REVERT
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t *testing.T, what string, err error, kind model.Kind) {
	t.Helper()
	if err == nil || model.KindOf(err) != kind {
		t.Errorf("%s: %v, want an error of kind %v", what, err, kind)
	}
}

// store creates a volume, or changes its content.
func (n *node) store(t *testing.T, name, content string) {
	t.Helper()
	v, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: name, Labels: map[string]string{"team": "shop"}})
	succeed(t, err)
	succeed(t, os.WriteFile(filepath.Join(v.Mountpoint, "f"), []byte(content), 0o600))
}

// start returns the content that a starting container finds in a volume, or why it cannot start.
func (n *node) start(t *testing.T, name string) (string, error) {
	t.Helper()
	defer n.Release(t.Context(), "c")
	mounts := make([]Mount, 1)
	mounts[0].Type, mounts[0].Name = mount.TypeVolume, name
	if err := errors.Join(n.Mount(t.Context(), "c", mounts, nil), n.CheckMounts(mounts)); err != nil {
		return "", err
	}
	content, _ := os.ReadFile(filepath.Join(n.data(name), "f")) // an empty volume has none
	return string(content), nil
}

func (n *node) restart(t *testing.T) {
	t.Helper()
	succeed(t, n.db.Close())
	n.open(t)
}

// copies returns the content of all volumes and hidden copies.
func (n *node) copies(t *testing.T) (found []string) {
	t.Helper()
	for _, pattern := range []string{"*", transfersDir + "/*/*/*"} {
		paths, err := filepath.Glob(filepath.Join(n.cfg.Dir, pattern, "_data", "f"))
		succeed(t, err)
		for _, path := range paths {
			content, err := os.ReadFile(path)
			succeed(t, err)
			found = append(found, string(content))
		}
	}
	return found
}

// transfer is the leader's part of a transfer of the volumes "data" and "logs".
type transfer struct {
	*skepv1.VolumeTransfer

	from, to *node
	// before and after are the content of the old and the new copy, without the name of the volume.
	before, after string
}

func newTransfer(t *testing.T, kind skepv1.VolumeTransfer_Kind, number int, from, to *node, before, after string) *transfer {
	t.Helper()
	tr := &transfer{&skepv1.VolumeTransfer{
		Id: fmt.Sprintf("%025d", number), Kind: kind, FromNodeId: from.root, ToNodeId: to.root, To: "w2",
		Slots: []*skepv1.Slot{{Service: "db", Slot: 1}},
	}, from, to, before, after}
	for _, name := range []string{"data", "logs"} {
		from.store(t, name, before+name)
		id, err := from.VolumeID(t.Context(), name)
		succeed(t, err)
		tr.Volumes = append(tr.Volumes, &skepv1.TransferredVolume{
			Name: name, OldId: id, NewId: fmt.Sprintf("%s%021d", name, number), Labels: map[string]string{"team": "shop"},
		})
	}
	return tr
}

// prepared returns a transfer whose new copy is complete. A revert follows a move, or a restore on one node.
func prepared(t *testing.T, kind skepv1.VolumeTransfer_Kind, nodes int) *transfer {
	t.Helper()
	from := newNode(t)
	to := from
	if nodes == 2 {
		to = newNode(t)
	}
	if kind != revert && nodes == 2 || kind == restore {
		tr := newTransfer(t, kind, 1, from, to, "old ", map[bool]string{true: "old ", false: "backup "}[kind == move])
		succeed(t, tr.fill(t.Context()))
		return tr
	}
	earlier := prepared(t, map[int]skepv1.VolumeTransfer_Kind{1: restore, 2: move}[nodes], nodes)
	earlier.finish(t)
	tr := newTransfer(t, revert, 2, earlier.to, earlier.from, "later ", earlier.before)
	tr.Reverts = earlier.GetId()
	return tr
}

func (tr *transfer) fill(ctx context.Context) error {
	switch tr.GetKind() {
	case move:
		return errors.Join(tr.copy(ctx, 0), tr.copy(ctx, 1))
	case restore:
		return tr.to.FillVolumes(ctx, tr.VolumeTransfer, func(part *skepv1.VolumeTransfer, dir string) (err error) {
			for _, v := range part.GetVolumes() {
				data := filepath.Join(dir, v.GetName(), "_data")
				err = errors.Join(err, os.MkdirAll(data, 0o755), os.WriteFile(filepath.Join(data, "f"), []byte(tr.after+v.GetName()), 0o600))
			}
			return err
		})
	default:
		return nil
	}
}

// copy runs one round for a volume. It prefers the errors of the nodes to that of the connection.
func (tr *transfer) copy(ctx context.Context, i int) error {
	one := &skepv1.VolumeTransfer{Id: tr.GetId(), To: tr.GetTo(), Kind: move, Volumes: tr.GetVolumes()[i : i+1]}
	var group sync.WaitGroup
	var errs [2]error
	serve := func(result *error, f func(context.Context, *skepv1.VolumeTransfer, *volumecall.Conn) error) *volumecall.Conn {
		near, far := net.Pipe()
		group.Go(func() { *result, _ = f(ctx, one, volumecall.New(far)), far.Close() })
		return volumecall.New(near)
	}
	relay := volumecall.Relay{From: serve(&errs[0], tr.from.SendVolume), To: serve(&errs[1], tr.to.ReceiveVolume)}
	err := relay.Round(ctx, 0, func(uint64) error { return nil })
	_ = relay.Close()
	group.Wait()
	return errors.Join(errs[0], errs[1], err)
}

func (tr *transfer) lock(ctx context.Context) error {
	return tr.from.LockVolumes(ctx, tr.VolumeTransfer)
}

func (tr *transfer) install(ctx context.Context) error {
	return tr.to.InstallVolumes(ctx, tr.VolumeTransfer)
}

func (tr *transfer) retire(ctx context.Context) error {
	if tr.from == tr.to {
		return nil
	}
	return tr.from.RetireVolumes(ctx, tr.VolumeTransfer)
}

func (tr *transfer) undo(ctx context.Context) error {
	if err := tr.from.UndoTransfer(ctx, tr.VolumeTransfer); err != nil {
		return err
	}
	return tr.to.UndoTransfer(ctx, tr.VolumeTransfer)
}

func (tr *transfer) purge(ctx context.Context) error {
	return tr.from.PurgeTransfer(ctx, tr.VolumeTransfer)
}

func (tr *transfer) finish(t *testing.T) {
	t.Helper()
	succeed(t, errors.Join(tr.lock(t.Context()), tr.install(t.Context()), tr.retire(t.Context())))
}

func (tr *transfer) nodes() []*node { return slices.Compact([]*node{tr.from, tr.to}) }

// wantOn checks that only one node has the volumes, with the old or the new copy.
func (tr *transfer) wantOn(t *testing.T, n *node, switched bool) {
	t.Helper()
	for _, v := range tr.GetVolumes() {
		name, content, id := v.GetName(), tr.before, v.GetOldId()
		if switched {
			content, id = tr.after, v.GetNewId()
		}
		if got, err := n.start(t, name); err != nil || got != content+name {
			t.Errorf("a container finds %q, %v; want %q", got, err, content+name)
		}
		if got, err := n.VolumeID(t.Context(), name); err != nil || got != id {
			t.Errorf("volume %s has the ID %q, %v; want %q", name, got, err, id)
		}
		if got, err := n.InspectVolume(t.Context(), name); err != nil || got.Labels["team"] != "shop" {
			t.Errorf("the labels of volume %s: %+v, %v", name, got, err)
		}
		for _, other := range tr.nodes() {
			if _, err := other.start(t, name); other != n && (err == nil || other.get(name) != nil) {
				t.Errorf("the other node still has volume %s", name)
			}
		}
	}
}

// wantSafe checks what must hold at any moment before a purge.
func (tr *transfer) wantSafe(t *testing.T) {
	t.Helper()
	for _, v := range tr.GetVolumes() {
		name := v.GetName()
		if !slices.Contains(tr.from.copies(t), tr.before+name) {
			t.Fatalf("the old copy of volume %s is lost", name)
		}
		if tr.GetKind() == revert && !slices.Contains(tr.to.copies(t), tr.after+name) {
			t.Fatalf("the retained copy of volume %s is lost", name)
		}
		for _, n := range tr.nodes() {
			if got, err := n.start(t, name); err == nil && got != tr.before+name && got != tr.after+name {
				t.Fatalf("a container finds %q in volume %s", got, name)
			}
		}
	}
}

var errStopped = errors.New("stopped by the test")

// interrupt runs calls until the given number of changes is on disk, and returns the calls that have not completed.
func (tr *transfer) interrupt(t *testing.T, changes int, calls ...func(context.Context) error) []func(context.Context) error {
	t.Helper()
	for _, n := range tr.nodes() {
		n.afterWrite = func() error {
			changes--
			if changes == 0 {
				return errStopped
			}
			return nil
		}
		defer func() { n.afterWrite = nil }()
	}
	for i, call := range calls {
		err := call(t.Context())
		if errors.Is(err, errStopped) {
			return calls[i:]
		}
		succeed(t, err)
	}
	return nil
}

func eachKind(t *testing.T, test func(t *testing.T, prepare func() *transfer)) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	for _, c := range []struct {
		kind  skepv1.VolumeTransfer_Kind
		nodes int
	}{{move, 2}, {restore, 1}, {restore, 2}, {revert, 1}, {revert, 2}} {
		t.Run(fmt.Sprintf("%s on %d nodes", c.kind, c.nodes), func(t *testing.T) {
			test(t, func() *transfer { return prepared(t, c.kind, c.nodes) })
		})
	}
}

// inMemory moves the test's directories to tmpfs. Each copy and each backup syncs its whole file system.
func inMemory(t *testing.T) {
	t.Helper()
	if isDir("/dev/shm") {
		t.Setenv("TMPDIR", "/dev/shm")
		t.Setenv("GOTMPDIR", "/dev/shm")
	}
}

// A transfer that stops after any change on disk can be completed or undone.
func TestTransferInterrupted(t *testing.T) {
	slow.Skip(t)
	inMemory(t)
	faults := map[string]func(*testing.T, *node){
		"error": func(*testing.T, *node) {},
		"crash": func(t *testing.T, n *node) { t.Helper(); n.restart(t) },
		"lost database": func(t *testing.T, n *node) {
			t.Helper()
			succeed(t, errors.Join(n.db.Close(), os.Remove(filepath.Join(n.root, "containers.db"))))
			n.open(t)
		},
	}
	for name, fault := range faults {
		for _, course := range []string{"completed", "undone", "interrupted undo"} {
			t.Run(name+"/"+course, func(t *testing.T) {
				eachKind(t, func(t *testing.T, prepare func() *transfer) {
					t.Helper()
					changes := 1
					for testInterruption(t, prepare(), changes, course, fault) {
						if t.Failed() {
							t.Fatalf("after %d changes", changes)
						}
						changes++
					}
					if changes < 6 {
						t.Errorf("only %d points of interruption", changes-1)
					}
				})
			})
		}
	}
}

// testInterruption reports whether the transfer had that many changes.
func testInterruption(t *testing.T, tr *transfer, changes int, course string, fault func(*testing.T, *node)) bool {
	t.Helper()
	var rest []func(context.Context) error
	switch course {
	case "completed":
		rest = tr.interrupt(t, changes, tr.lock, tr.install, tr.retire)
	case "undone":
		rest = tr.interrupt(t, changes, tr.lock, tr.install)
		if rest != nil {
			rest = append(rest[:0], tr.undo)
		}
	default:
		succeed(t, errors.Join(tr.lock(t.Context()), tr.install(t.Context())))
		rest = tr.interrupt(t, changes, tr.undo)
	}
	if rest == nil {
		return false
	}
	for _, n := range tr.nodes() {
		fault(t, n)
	}
	tr.wantSafe(t)
	for _, call := range rest {
		succeed(t, errors.Join(call(t.Context()), call(t.Context())))
		tr.wantSafe(t)
	}
	for _, n := range tr.nodes() {
		n.restart(t)
		if n.get(transfersDir) != nil {
			t.Error("the directory of transfers has become a volume")
		}
	}
	if course == "completed" {
		tr.wantOn(t, tr.to, true)
		return true
	}
	tr.wantOn(t, tr.from, false)
	if tr.GetKind() == revert { // the retained copy is still usable
		again := newTransfer(t, revert, 3, tr.from, tr.to, tr.before, tr.after)
		again.Reverts = tr.GetReverts()
		again.finish(t)
		again.wantOn(t, tr.to, true)
	} else if left := slices.Concat(tr.from.copies(t), tr.to.copies(t)); len(left) != 4/len(tr.nodes()) {
		t.Errorf("the undo has left the copies %q", left)
	}
	return true
}

// Calls that arrive after the switch, from a former leader, change neither the new copy nor the lock of the next transfer.
func TestDelayedCalls(t *testing.T) {
	inMemory(t)
	eachKind(t, func(t *testing.T, prepare func() *transfer) {
		t.Helper()
		tr, ctx := prepare(), t.Context()
		tr.finish(t)
		_, _ = tr.fill(ctx), tr.lock(ctx) // they may be refused
		tr.wantOn(t, tr.to, true)
		succeed(t, errors.Join(tr.install(ctx), tr.retire(ctx), tr.purge(ctx), tr.purge(ctx)))
		tr.wantOn(t, tr.to, true)
		if left := slices.Concat(tr.from.copies(t), tr.to.copies(t)); len(left) != 4/len(tr.nodes()) {
			t.Errorf("the purge has left the copies %q", left)
		}
		next := newTransfer(t, move, 9, tr.to, newNode(t), tr.after, tr.after)
		succeed(t, errors.Join(next.lock(ctx), tr.install(ctx)))
		_, err := tr.to.start(t, "data")
		wantKind(t, "a start during the next move", err, model.Unavailable)

		tr = prepare()
		succeed(t, errors.Join(tr.lock(ctx), tr.undo(ctx)))
		wantKind(t, "a lock after the undo", tr.lock(ctx), model.Precondition)
		wantKind(t, "an installation after the undo", tr.install(ctx), model.Precondition)
		tr.wantOn(t, tr.from, false)
	})
}

func TestLock(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	tr := newTransfer(t, move, 1, n, newNode(t), "old ", "old ")
	n.runs["data"] = []string{"task"}
	wantKind(t, "a lock while a container runs", tr.lock(ctx), model.Conflict)
	wantKind(t, "retiring while a container runs", tr.retire(ctx), model.Conflict)
	delete(n.runs, "data")
	n.claim("logs", "starting")
	wantKind(t, "a lock while a container starts", tr.lock(ctx), model.Conflict)
	n.restart(t)
	for _, name := range []string{"data", "logs"} {
		if _, err := n.start(t, name); err == nil || !strings.Contains(err.Error(), "locked for its move to node w2") {
			t.Errorf("a start on volume %s: %v", name, err)
		}
		wantKind(t, "a forced removal", n.RemoveVolume(ctx, name, true), model.Conflict)
	}
	if removed, _, err := n.PruneVolumes(ctx, runtime.PruneOptions{All: true}); len(removed) > 0 || err != nil {
		t.Errorf("pruned %s, %v", removed, err)
	}
	// A user may choose a copy whose retirement a crash has interrupted.
	tr.interrupt(t, 2, tr.retire)
	n.restart(t)
	succeed(t, errors.Join(n.UnlockVolumes(ctx, []string{"data", "logs", "missing", "../up"}), tr.retire(ctx)))
	if got, err := n.start(t, "data"); err != nil || got != "old data" {
		t.Errorf("after unlocking: %q, %v", got, err)
	}
}

// After a restore of the swarm's state, a locked volume may be older than its copy on another node.
func TestForgottenLockStays(t *testing.T) {
	inMemory(t)
	eachKind(t, func(t *testing.T, prepare func() *transfer) {
		t.Helper()
		tr, ctx := prepare(), t.Context()
		succeed(t, newTransfer(t, move, 9, tr.from, newNode(t), tr.before, tr.before).lock(ctx))
		if tr.GetKind() == move {
			wantKind(t, "a copy", tr.fill(ctx), model.Precondition)
		}
		wantKind(t, "a second lock", tr.lock(ctx), model.Precondition)
		succeed(t, errors.Join(tr.retire(ctx), tr.undo(ctx)))
		_, err := tr.from.start(t, "data")
		wantKind(t, "a start", err, model.Unavailable)
	})
}

func TestGuards(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	for _, name := range []string{"plain", "stays", "strict"} {
		n.store(t, name, name)
	}
	succeed(t, errors.Join(n.GuardVolume(ctx, "stays", "db", false), n.GuardVolume(ctx, "strict", "db", true),
		n.GuardVolume(ctx, "strict", "db", false), n.GuardVolume(ctx, "missing", "db", true)))
	n.restart(t)
	if removed, _, err := n.PruneVolumes(ctx, runtime.PruneOptions{All: true}); !slices.Equal(removed, []string{"plain"}) || err != nil {
		t.Errorf("pruned %s, %v", removed, err)
	}
	if err := n.RemoveVolume(ctx, "strict", false); err == nil || !strings.Contains(err.Error(), "data of service db") {
		t.Errorf("a removal without force: %v", err)
	}
	succeed(t, errors.Join(n.RemoveVolume(ctx, "stays", false), n.RemoveVolume(ctx, "strict", true)))
	n.store(t, "strict", "another volume")
	succeed(t, n.RemoveVolume(ctx, "strict", false))
}

// No container uses the new copy until its task starts, which for a service at zero may be days later.
func TestPruneSparesNewCopy(t *testing.T) {
	inMemory(t)
	eachKind(t, func(t *testing.T, prepare func() *transfer) {
		t.Helper()
		tr := prepare()
		tr.finish(t)
		for _, n := range tr.nodes() {
			if removed, _, err := n.PruneVolumes(t.Context(), runtime.PruneOptions{All: true}); len(removed) > 0 || err != nil {
				t.Errorf("pruned %s, %v", removed, err)
			}
		}
		tr.wantSafe(t)
	})
}

func TestVolumeAppearsAtTarget(t *testing.T) {
	inMemory(t)
	eachKind(t, func(t *testing.T, prepare func() *transfer) {
		t.Helper()
		tr, ctx := prepare(), t.Context()
		succeed(t, tr.lock(ctx))
		if tr.from == tr.to { // its name is free only between the two renames
			succeed(t, tr.from.RetireVolumes(ctx, tr.VolumeTransfer))
		}
		tr.to.store(t, "logs", "other")
		if tr.GetKind() == move {
			wantKind(t, "a round", tr.copy(ctx, 1), model.Exists)
		}
		wantKind(t, "the installation", tr.install(ctx), model.Exists)
		if err := tr.undo(ctx); tr.from == tr.to {
			wantKind(t, "an undo without room for the old copy", err, model.Exists)
		}
		if got, err := tr.to.start(t, "logs"); err != nil || got != "other" {
			t.Errorf("the other volume holds %q, %v", got, err)
		}
		succeed(t, errors.Join(tr.to.RemoveVolume(ctx, "logs", false), tr.undo(ctx)))
		tr.wantOn(t, tr.from, false)
	})
}

// A copy that is incomplete, partly deleted or missing does not replace the volume.
func TestUnusableCopy(t *testing.T) {
	inMemory(t)
	eachKind(t, func(t *testing.T, prepare func() *transfer) {
		t.Helper()
		tr, ctx := prepare(), t.Context()
		if tr.GetKind() == revert {
			tr.interrupt(t, 1, func(ctx context.Context) error {
				return tr.to.PurgeTransfer(ctx, &skepv1.VolumeTransfer{Id: tr.GetReverts()})
			})
		} else {
			succeed(t, os.Remove(filepath.Join(tr.to.newDir(tr.GetId(), "logs"), idFile)))
		}
		succeed(t, tr.lock(ctx))
		if err := tr.install(ctx); err == nil || volumecall.Transient(err) {
			t.Errorf("the installation: %v", err)
		}
		succeed(t, tr.undo(ctx))
		tr.wantOn(t, tr.from, false)
	})
}

func TestReplacedVolumeDoesNotMove(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	tr := newTransfer(t, move, 1, n, newNode(t), "old ", "old ")
	succeed(t, n.RemoveVolume(ctx, "data", false))
	for range 2 {
		for _, err := range []error{tr.copy(ctx, 0), tr.lock(ctx)} {
			if err == nil || !strings.Contains(err.Error(), "volume data was deleted or replaced") {
				t.Errorf("got %v", err)
			}
		}
		n.store(t, "data", "")
	}
	tr.Id = "../data"
	wantKind(t, "a purge with an invalid ID", tr.purge(ctx), model.Invalid)
}

func TestDescribeVolumes(t *testing.T) {
	n, ctx := newNode(t), t.Context()
	n.store(t, "data", strings.Repeat("x", 10000))
	n.store(t, "linked", "")
	elsewhere := filepath.Join(t.TempDir(), "data")
	succeed(t, errors.Join(os.Rename(n.data("linked"), elsewhere), os.Symlink(elsewhere, n.data("linked"))))
	_, err := n.CreateVolume(ctx, volume.CreateRequest{})
	succeed(t, err)
	list, free, err := n.DescribeVolumes(ctx, nil)
	if err != nil || len(list) != 2 || free == 0 {
		t.Fatalf("%v, %d bytes free, %v", list, free, err)
	}
	if v := list[0]; v.GetBytes() < 10000 || v.GetId() == "" || v.GetFixed() != "" || v.GetLabels()["team"] != "shop" {
		t.Errorf("a plain volume: %v", v)
	}
	if !strings.Contains(list[1].GetFixed(), "is a link to "+elsewhere) {
		t.Errorf("a linked volume: %v", list[1])
	}
	if list, _, err := n.DescribeVolumes(ctx, []string{"linked", "missing"}); err != nil || len(list) != 1 {
		t.Errorf("by name: %v, %v", list, err)
	}
}
