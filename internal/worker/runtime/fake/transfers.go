package fake

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// WriteVolume replaces the data of the volumes that a running container mounts with the result of change. It reports
// whether the container runs.
func (e *Engine) WriteVolume(containerID string, change func(data string) string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	c := e.containers[containerID]
	if c == nil || !c.running() {
		return false
	}
	for _, name := range c.volumes {
		e.volumes[name].data = change(e.volumes[name].data)
	}
	return true
}

// checkVolumes returns why a container cannot start on its volumes.
func (e *Engine) checkVolumes(c *record) error {
	for _, name := range c.volumes {
		switch v := e.volumes[name]; {
		case v == nil:
			return model.Errorf(model.Precondition, "the data of volume %s is missing", name)
		case v.lock != "":
			return model.Errorf(model.Unavailable, "volume %s is locked", name)
		}
	}
	return nil
}

// GuardVolume implements runtime.VolumeGuard. It protects nothing.
func (e *Engine) GuardVolume(context.Context, string, string, bool) error { return nil }

// DescribeVolumes implements runtime.VolumeTransfers.
func (e *Engine) DescribeVolumes(_ context.Context, names []string) (list []*skepv1.NodeVolume, free uint64, _ error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(e.volumes)) {
		if v := e.volumes[name]; len(names) == 0 && !v.anonymous || slices.Contains(names, name) {
			list = append(list, &skepv1.NodeVolume{Name: name, Driver: "local", Id: v.id, Bytes: int64(len(v.data)), Labels: v.volume.Labels})
		}
	}
	return list, 1 << 40, nil
}

// each calls f for the volumes of a transfer, after the time that a step of it takes. v is nil for a missing volume, and
// hidden is the prefix of the keys of its hidden copies.
func (e *Engine) each(
	ctx context.Context, t *skepv1.VolumeTransfer, f func(want *skepv1.TransferredVolume, v *volumeRecord, hidden string) error,
) error {
	if err := backoff.Sleep(ctx, e.cfg.TransferTime); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, want := range t.GetVolumes() {
		if err := f(want, e.volumes[want.GetName()], t.GetId()+"/"+want.GetName()); err != nil {
			return err
		}
	}
	return nil
}

func replaced(name string) error {
	return model.Errorf(model.Precondition, "volume %s was deleted or replaced", name)
}

// SendVolume implements runtime.VolumeTransfers. Each round is one message, whose hash is the volume's data.
func (e *Engine) SendVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error {
	return serve(conn, skepv1.TreeMessage_ROUND, func(m *skepv1.TreeMessage) error {
		return e.each(ctx, t, func(want *skepv1.TransferredVolume, v *volumeRecord, _ string) error {
			if v == nil || v.id != want.GetOldId() {
				return replaced(want.GetName())
			}
			m.Type, m.Hash = skepv1.TreeMessage_END, []byte("="+v.data)
			return nil
		})
	})
}

// ReceiveVolume implements runtime.VolumeTransfers.
func (e *Engine) ReceiveVolume(ctx context.Context, t *skepv1.VolumeTransfer, conn *volumecall.Conn) error {
	if err := conn.Send(&skepv1.TreeMessage{Type: skepv1.TreeMessage_END}); err != nil {
		return err
	}
	return serve(conn, skepv1.TreeMessage_END, func(m *skepv1.TreeMessage) error {
		return e.each(ctx, t, func(want *skepv1.TransferredVolume, _ *volumeRecord, hidden string) error {
			e.hidden[hidden+"/new"] = &volumeRecord{id: want.GetNewId(), data: string(m.GetHash()[1:])}
			return nil
		})
	})
}

// serve answers the messages of a type with what answer makes of them.
func serve(conn *volumecall.Conn, kind skepv1.TreeMessage_Type, answer func(*skepv1.TreeMessage) error) error {
	for {
		m := new(skepv1.TreeMessage)
		err := conn.Receive(m)
		if err == nil && m.GetType() == kind {
			err = answer(m)
			if err == nil {
				err = conn.Send(m)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// ReserveVolumes implements runtime.VolumeTransfers. There is always room.
func (e *Engine) ReserveVolumes(context.Context, *skepv1.VolumeTransfer) error { return nil }

// LockVolumes implements runtime.VolumeTransfers.
func (e *Engine) LockVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return e.each(ctx, t, func(want *skepv1.TransferredVolume, v *volumeRecord, hidden string) error {
		switch {
		case e.hidden[hidden+"/undone"] != nil, v == nil && t.GetKind() == skepv1.VolumeTransfer_MOVE:
			return replaced(want.GetName())
		case v == nil:
			return nil
		}
		v.lock = t.GetId()
		if slices.ContainsFunc(slices.Collect(maps.Values(e.containers)), func(c *record) bool {
			return c.running() && slices.Contains(c.volumes, want.GetName())
		}) {
			return model.Errorf(model.Conflict, "a container still uses volume %s", want.GetName())
		}
		return nil
	})
}

// UnlockVolumes implements runtime.VolumeTransfers.
func (e *Engine) UnlockVolumes(_ context.Context, names []string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, name := range names {
		if v := e.volumes[name]; v != nil {
			v.lock = ""
		}
	}
	return nil
}

func incoming(t *skepv1.VolumeTransfer, name string) string {
	if t.GetKind() == skepv1.VolumeTransfer_REVERT {
		return t.GetReverts() + "/" + name + "/old"
	}
	return t.GetId() + "/" + name + "/new"
}

// InstallVolumes implements runtime.VolumeTransfers.
func (e *Engine) InstallVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return e.each(ctx, t, func(want *skepv1.TransferredVolume, v *volumeRecord, hidden string) error {
		name := want.GetName()
		fresh := e.hidden[incoming(t, name)]
		switch {
		case v != nil && v.id == want.GetNewId():
			return nil
		case fresh == nil, e.hidden[hidden+"/undone"] != nil:
			return model.Errorf(model.NotFound, "the new copy of volume %s is missing", name)
		case v != nil && v.lock != t.GetId():
			return model.Errorf(model.Exists, "the node has another volume named %s", name)
		case v != nil:
			e.hide(name, hidden+"/old")
		}
		delete(e.hidden, incoming(t, name))
		made, err := e.createVolume(volume.CreateRequest{Name: name, Labels: want.GetLabels()})
		if err == nil {
			made.id, made.data = want.GetNewId(), fresh.data
		}
		return err
	})
}

func (e *Engine) hide(name, key string) {
	e.hidden[key] = e.volumes[name]
	delete(e.volumes, name)
}

// RetireVolumes implements runtime.VolumeTransfers.
func (e *Engine) RetireVolumes(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return e.each(ctx, t, func(want *skepv1.TransferredVolume, v *volumeRecord, hidden string) error {
		if v != nil && v.lock == t.GetId() {
			e.hide(want.GetName(), hidden+"/old")
		}
		return nil
	})
}

// UndoTransfer implements runtime.VolumeTransfers.
func (e *Engine) UndoTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return e.each(ctx, t, func(want *skepv1.TransferredVolume, v *volumeRecord, hidden string) error {
		name := want.GetName()
		if v != nil && v.id == want.GetNewId() {
			e.hide(name, incoming(t, name))
		}
		if old := e.hidden[hidden+"/old"]; old != nil {
			e.volumes[name] = old
		}
		v = e.volumes[name]
		if v != nil && v.lock == t.GetId() {
			v.lock = ""
		}
		delete(e.hidden, hidden+"/old")
		delete(e.hidden, hidden+"/new")
		e.hidden[hidden+"/undone"] = new(volumeRecord)
		return nil
	})
}

// PurgeTransfer implements runtime.VolumeTransfers.
func (e *Engine) PurgeTransfer(ctx context.Context, t *skepv1.VolumeTransfer) error {
	return e.each(ctx, t, func(_ *skepv1.TransferredVolume, _ *volumeRecord, hidden string) error {
		delete(e.hidden, hidden+"/old")
		return nil
	})
}
