package sim

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// stuckEngine never opens the records of its containers.
type stuckEngine struct{ *fake.Engine }

func (stuckEngine) Unseal(ctx context.Context, _ runtime.Keys) error {
	<-ctx.Done()
	return nil
}

func (m *machine) runtime() runtime.Engine {
	if m.stuck {
		return stuckEngine{m.engine}
	}
	return m.engine
}

func TestManagerDoesNotWaitForItsRuntime(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		w.initSwarm(1)
		m := w.machines[0]
		m.halt()
		m.stuck = true
		m.start()
		w.sleep(10 * time.Second)
		w.mustCreate(service("web", 1))
	})
}

func TestRepairIsOneEventAcrossLeaders(t *testing.T) {
	inWorld(t, 1, 4, func(w *world) {
		w.initSwarm(3)
		if err := os.WriteFile(filepath.Join(w.machines[3].dir, "data", "containers.db.damaged"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		w.sleep(30 * time.Second)
		first := w.leader()
		first.powerOff()
		w.sleep(30 * time.Second)
		events, err := w.leader().timeline()
		events = slices.DeleteFunc(events, func(e string) bool { return !strings.HasPrefix(e, "node-repaired") })
		if want := "node-repaired: Node m4 set aside what was damaged: the container database ×1"; len(events) != 1 || events[0] != want {
			t.Errorf("got %q, %v", events, err)
		}
	})
}
