package sim

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// hasLevel checks which level the swarm's records have.
func (w *world) hasLevel(want feature.Level) func() error {
	return func() error {
		var overview struct{ Level struct{ Level, Newest int } }
		if err := w.any("GET", "/skep/v1/overview", nil, &overview); err != nil {
			return err
		}
		if overview.Level.Level != int(want) {
			return fmt.Errorf("the level is %d, and some manager supports %d", overview.Level.Level, overview.Level.Newest)
		}
		return nil
	}
}

// replaceProgram restarts a daemon as another version.
func (m *machine) replaceProgram(level feature.Level) {
	m.halt()
	m.level = level
	m.start()
}

// A swarm is upgraded manager by manager, then one is downgraded. The swarm writes newer records only after the last
// upgrade. The outdated manager reports that, stops, and recovers when upgraded again.
func TestManagersOfTwoVersions(t *testing.T) {
	slow.Skip(t)
	const old, newer = feature.LevelNewest, feature.LevelNewest + 1
	inWorld(t, 71, 4, func(w *world) {
		w.initSwarm(3)
		web := w.mustCreate(service("web", 4))
		w.await("it runs on the old level", time.Minute, func() error { return errors.Join(w.converged(), w.hasLevel(old)()) })
		for _, m := range w.machines[:2] {
			m.replaceProgram(newer)
			w.await("the upgraded manager is back", time.Minute, w.nodesReady)
		}
		w.leader().halt() // another one takes over, whatever its version
		w.sleep(3 * time.Second)
		if err := w.hasLevel(old)(); err != nil {
			t.Errorf("the level does not wait for the last manager: %v", err)
		}
		for _, m := range w.machines[:3] {
			if !m.running() {
				m.start()
			}
		}
		last := w.machines[2]
		last.replaceProgram(newer)
		w.await("the level rises", time.Minute, func() error { return errors.Join(w.nodesReady(), w.hasLevel(newer)()) })

		last.replaceProgram(old)
		w.await("the outdated manager reports that", time.Minute, func() error {
			var info struct{ Swarm swarm.Info }
			if err := last.call("GET", "/info", nil, &info); err != nil {
				return err
			}
			if info.Swarm.LocalNodeState != swarm.LocalNodeStateError || !strings.Contains(info.Swarm.Error, "too old") {
				return fmt.Errorf("%s: %s", info.Swarm.LocalNodeState, info.Swarm.Error)
			}
			return nil
		})
		written := w.writeConfigs("c", 60) // more than the log keeps: it needs a snapshot afterwards
		w.await("the tasks run, also on the old manager", time.Minute, func() error {
			tasks, err := w.tasks(web) // the old manager does not answer that
			running := 0
			for _, task := range tasks {
				if task.Status.State == swarm.TaskStateRunning && task.DesiredState == swarm.TaskStateRunning {
					running++
				}
			}
			if running != 4 {
				return fmt.Errorf("%d of 4 run: %w", running, err)
			}
			return nil
		})
		last.replaceProgram(newer)
		w.await("it is back after its upgrade", time.Minute, func() error { return errors.Join(w.nodesReady(), written(), w.converged()) })
		w.machines[0].halt()
		w.await("the others have all records", time.Minute, written)
		w.machines[0].start()
	})
}
