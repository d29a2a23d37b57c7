package volumemover

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestRestoreNeedsNoImage has a target that cannot fetch the image, which the slot's task has failed for too.
func TestRestoreNeedsNoImage(t *testing.T) {
	missing := errors.New("no such image")
	task := fixture.Task("t", "s", 1, api.TaskState_RUNNING, api.TaskState_PREPARING)
	task.NodeId, task.Status.Err = "n2", missing.Error()
	state := fixture.NewState(t, fixture.Cluster(), &api.Service{Id: "s", Spec: fixture.ShopService("shop_db", "db:1", 1)}, task)
	m := New(Config{State: state, Dial: func(context.Context, string) (io.ReadWriteCloser, error) { return nil, missing }})
	transfer := &skepv1.VolumeTransfer{FromNodeId: "n1", ToNodeId: "n2", Slots: []*skepv1.Slot{{Service: "shop_db", Slot: 1}}}
	for kind, want := range map[skepv1.VolumeTransfer_Kind]error{skepv1.VolumeTransfer_MOVE: missing, skepv1.VolumeTransfer_RESTORE: nil} {
		transfer.Kind = kind
		if err := (&run{Mover: m, t: transfer}).pull(t.Context()); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", kind, err, want)
		}
	}
	if got := startError(state.View(), transfer); got != missing.Error() {
		t.Errorf("the reason why the task does not start is %q", got)
	}
}
