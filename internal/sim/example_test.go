package sim

import (
	"fmt"
	"testing"
	"time"
)

// TestExample is a scenario to read first and to copy. It is a test and not an Example function,
// since simulated time needs a *testing.T.
func TestExample(t *testing.T) {
	// Three machines, each with the real daemon. The seed chooses the delays between them. All that
	// is below takes minutes of their time and seconds of ours.
	inWorld(t, 1, 3, func(w *world) {
		// The first machine begins a swarm, the others join. One of the three is a manager.
		w.found(1)

		// Requests go to the daemons' API, as the docker client makes them.
		w.mustCreate(service("web", 4))
		w.await("all tasks run", time.Minute, w.converged)

		// A machine loses power, and its containers with it: others take over its tasks.
		lost := w.machines[2]
		lost.powerOff()
		w.await("four tasks run without it", time.Minute, func() error {
			if n := len(w.containers()); n != 4 {
				return fmt.Errorf("%d tasks run", n)
			}
			return nil
		})

		// It comes back. What must hold at every moment, such as one container for each task, is
		// checked all the time by await and sleep: a scenario only says what is special to it.
		lost.start()
		w.await("the swarm is as it should be", 2*time.Minute, w.converged)
	})
}
