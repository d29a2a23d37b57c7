package volumemover

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// The volumes of listNodes nodes are listed at once, each within listTimeout.
	listNodes   = 32
	listTimeout = 15 * time.Second
	// minRate is the lowest limit that a user may set, in bytes per second.
	minRate = 100_000
)

// Read returns what the calling user may see.
func (m *Mover) Read(ctx context.Context) (*store.Snapshot, error) { return m.users.Read(ctx) }

// withSlot calls f with the slot that a user has named.
func (m *Mover) withSlot(
	ctx context.Context, name string, f func(*store.Snapshot, volumes.Slot) (*skepv1.VolumeTransfer, error),
) (*skepv1.VolumeTransfer, error) {
	s, err := m.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	record, err := volumes.Resolve(s, name)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	t, err := f(s, record)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return t, nil
}

// MoveVolume implements skepv1.TransfersServer.
func (m *Mover) MoveVolume(ctx context.Context, req *skepv1.MoveVolumeRequest) (*skepv1.VolumeTransfer, error) {
	return m.withSlot(ctx, req.GetName(), func(s *store.Snapshot, slot volumes.Slot) (*skepv1.VolumeTransfer, error) {
		if err := checkRate(req.GetRate()); err != nil {
			return nil, err
		}
		t, err := transfers.New(s, skepv1.VolumeTransfer_MOVE, slot)
		if err != nil {
			return nil, err
		}
		t.Rate = req.GetRate()
		return m.Start(ctx, s, t, req.GetNode(), req.GetDryRun())
	})
}

func checkRate(rate uint64) error {
	if rate != 0 && (rate < minRate || rate > 1<<40) {
		return model.Errorf(model.Invalid, "the rate must be between 100 kB and 1 TB per second")
	}
	return nil
}

// RevertVolume implements skepv1.TransfersServer.
func (m *Mover) RevertVolume(ctx context.Context, req *skepv1.VolumeSelector) (*skepv1.VolumeTransfer, error) {
	return m.withSlot(ctx, req.GetName(), func(s *store.Snapshot, slot volumes.Slot) (*skepv1.VolumeTransfer, error) {
		t, err := transfers.NewRevert(s, slot)
		if err != nil {
			return nil, err
		}
		return m.Start(ctx, s, t, "", false)
	})
}

// CancelTransfer implements skepv1.TransfersServer.
func (m *Mover) CancelTransfer(ctx context.Context, req *skepv1.VolumeSelector) (*skepv1.VolumeTransfer, error) {
	var t *skepv1.VolumeTransfer
	err := m.users.Update(ctx, func(tx *store.Tx) error {
		list := slices.DeleteFunc(transfers.List(tx.Snapshot()), func(t *skepv1.VolumeTransfer) bool {
			return !transfers.Proceeding(t) || !named(t, req.GetName())
		})
		switch {
		case len(list) == 0:
			return model.Errorf(model.NotFound, "no move or restore of %q is in progress: `skep volume revert` undoes one that has completed",
				req.GetName())
		case len(list) > 1:
			return model.Errorf(model.Invalid, "%d transfers of %s are in progress: name one as SERVICE.SLOT", len(list), req.GetName())
		}
		if err := transfers.Cancel(tx, m.cfg.Random, list[0]); err != nil {
			return err
		}
		t = transfers.Reload(tx.Snapshot(), list[0])
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return m.forUsers(t), nil
}

// named reports whether a name is that of a volume, a directory, a service or a slot of a transfer.
func named(t *skepv1.VolumeTransfer, name string) bool {
	places := slices.Concat(transfers.Names(t), transfers.Paths(t))
	return slices.Contains(places, name) || slices.ContainsFunc(t.GetSlots(), func(slot *skepv1.Slot) bool {
		return strings.EqualFold(slot.GetService(), name) || strings.EqualFold(volumes.SlotName(slot), name)
	})
}

// ListTransfers implements skepv1.TransfersServer.
func (m *Mover) ListTransfers(ctx context.Context, _ *skepv1.ListTransfersRequest) (*skepv1.ListTransfersResponse, error) {
	s, err := m.users.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListTransfersResponse)
	for _, t := range transfers.List(s) {
		shown := m.forUsers(t)
		shown.Retained = transfers.Retains(s, t)
		if transfers.Starting(t) {
			shown.Progress = startError(s, t)
		}
		resp.Transfers = append(resp.Transfers, shown)
	}
	return resp, nil
}

// forUsers returns a copy of a transfer with its progress, and without the IDs that nodes prove their volumes with.
func (m *Mover) forUsers(t *skepv1.VolumeTransfer) *skepv1.VolumeTransfer {
	t = proto.CloneOf(t)
	for _, v := range t.GetVolumes() {
		v.OldId, v.NewId, v.Labels = "", "", nil
		if t.GetForService() != "" { // the viewers of a copy may not see its source
			t.Backup, v.Backup, v.BackupName = nil, nil, ""
		}
	}
	for _, d := range t.GetDirectories() {
		d.Within, d.Inner = "", nil
		if d.GetState() != nil {
			d.State.Containers, d.State.Busy = nil, false
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.progress[t.GetId()]; transfers.Proceeding(t) {
		t.Progress, t.CopiedBytes = p.text, p.copied
	}
	return t
}

// ListNodeVolumes implements skepv1.TransfersServer.
func (m *Mover) ListNodeVolumes(ctx context.Context, _ *skepv1.ListNodeVolumesRequest) (*skepv1.ListNodeVolumesResponse, error) {
	s, err := m.cfg.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	user, err := scope.Of(ctx, s)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	hidden := func(name string) bool { return user != nil && !user.Scope.Holds(name) }
	resp := new(skepv1.ListNodeVolumesResponse)
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(listNodes)
	for n := range s.Nodes() {
		group.Go(func() error {
			list, err := m.volumesOf(ctx, n)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				resp.Warnings = append(resp.Warnings, err.Error())
			}
			for _, v := range slices.DeleteFunc(list, func(v *skepv1.NodeVolume) bool { return hidden(v.GetName()) }) {
				v.NodeId, v.Hostname, v.Id, v.Fixed = n.GetId(), model.NodeName(n), "", ""
				maps.DeleteFunc(v.GetLabels(), func(key, _ string) bool { return key != labels.Import })
				v.OwnDisk, v.FreeBytes = false, 0
				v.Tasks = slices.DeleteFunc(v.Tasks, func(slot string) bool { return hidden(strings.Split(slot, ".")[0]) })
				if user != nil {
					v.Containers = nil
				}
				resp.Volumes = append(resp.Volumes, v)
			}
			return nil
		})
	}
	_ = group.Wait() // errors have become warnings
	resp.Warnings = append(resp.Warnings, absentNodes(s, hidden)...)
	slices.Sort(resp.GetWarnings())
	slices.SortFunc(resp.GetVolumes(), func(a, b *skepv1.NodeVolume) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetHostname(), b.GetHostname()))
	})
	return resp, nil
}

// absentNodes returns one warning for each node that has the data of slots, and is not in the swarm.
func absentNodes(s *store.Snapshot, hidden func(service string) bool) (warnings []string) {
	slots := map[string][]string{}
	for _, r := range volumes.List(s, "") {
		if c := r.GetCurrent(); c != nil && s.Node(c.GetNodeId()) == nil && !hidden(r.GetService()) {
			text := "node " + c.GetHostname() + " " + volumes.Absence(s, c)
			slots[text] = append(slots[text], volumes.SlotName(r))
		}
	}
	for text, names := range slots {
		warnings = append(warnings, text+", and has the data of "+strings.Join(names, ", "))
	}
	return warnings
}

// volumesOf describes the volumes of a node that have one of some names, or all without any.
func (m *Mover) volumesOf(ctx context.Context, n *api.Node, names ...string) ([]*skepv1.NodeVolume, error) {
	if err := transfers.CheckNode(n); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	reply, err := m.call(ctx, n.GetId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE, Names: names})
	return reply.GetVolumes(), err
}

// Unlock removes the locks that a forgotten transfer has left on the volumes of a node.
func (m *Mover) Unlock(ctx context.Context, n *api.Node, names []string) error {
	if transfers.CheckNode(n) != nil || len(names) == 0 {
		return nil //nolint:nilerr // a task that meets a lock says so, and the user can repeat the command
	}
	_, err := m.call(ctx, n.GetId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_UNLOCK, Names: names})
	return err
}
