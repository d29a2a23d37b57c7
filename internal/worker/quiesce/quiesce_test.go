package quiesce_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/worker/quiesce"
)

// engine has one container, which writes to the volume data.
type engine struct {
	quiesce.Engine

	paused atomic.Bool
}

func (e *engine) List(context.Context) ([]*container.InspectResponse, error) {
	return []*container.InspectResponse{{
		ID: "c", State: &container.State{Running: true, Paused: e.paused.Load()}, Mounts: []container.MountPoint{{Name: "data", RW: true}},
	}}, nil
}

func (e *engine) Freeze(context.Context, []string, time.Duration) (time.Time, func() error, error) {
	e.paused.Store(true)
	return time.Now(), func() error { e.paused.Store(false); return nil }, nil
}

func newVolumes() (*engine, quiesce.Volumes) {
	e := new(engine)
	return e, quiesce.Volumes{Engine: e, Names: []string{"data"}, Locks: new(keyed.Locks)}
}

func TestPauseEndsWithinItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, volumes := newVolumes()
		paused, err := volumes.Pause(t.Context(), time.Second, func(context.Context) error {
			if time.Sleep(time.Second); e.paused.Load() {
				t.Error("the container is still paused")
			}
			return nil
		})
		if !errors.Is(err, quiesce.ErrLimit) || paused == 0 || paused > time.Second {
			t.Errorf("paused for %s: %v", paused, err)
		}
	})
}

// A backup and a standby's round can want the same container.
func TestPausesDoNotOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, volumes := newVolumes()
		var group sync.WaitGroup
		for range 2 {
			group.Go(func() {
				paused, err := volumes.Pause(t.Context(), 1200*time.Millisecond, func(context.Context) error { time.Sleep(time.Second); return nil })
				if err != nil || paused != time.Second {
					t.Errorf("paused for %s: %v", paused, err)
				}
			})
			time.Sleep(time.Second / 2)
		}
		group.Wait()
	})
}

func TestResumedWriterFailsThePause(t *testing.T) {
	e, volumes := newVolumes()
	if _, err := volumes.Pause(t.Context(), time.Minute, func(context.Context) error { e.paused.Store(false); return nil }); err == nil {
		t.Error("the read counts")
	}
}
