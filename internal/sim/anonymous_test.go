package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// TestAnonymousVolume writes to an anonymous volume just after its task has started.
func TestAnonymousVolume(t *testing.T) {
	inWorld(t, 131, 2, func(w *world) {
		w.initSwarm(1)
		spec := service("web", 1)
		spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Target: "/notes"}}
		spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}}
		w.mustCreate(spec)
		w.await("it runs", time.Minute, w.onlyOn("web", w.machines[1]))
		w.sleep(100 * time.Millisecond)

		const written = "service web has written 1 file (4B) to the anonymous volume at /notes"
		plan := func(what string, warns bool) {
			var plan struct{ Steps []struct{ Warnings []string } }
			w.check(w.any("POST", "/skep/v1/plan", map[string]any{"Services": []swarm.ServiceSpec{spec}}, &plan))
			if text := fmt.Sprint(plan); strings.Contains(text, "anonymous") != warns || warns && !strings.Contains(text, written) {
				w.t.Errorf("the plan %s: %s", what, text)
			}
		}
		noted := func(want bool) func() error {
			return func() error {
				var overview struct{ Notes []struct{ Text string } }
				if w.check(w.any("GET", "/skep/v1/overview", nil, &overview)); strings.Contains(fmt.Sprint(overview), written) != want {
					return fmt.Errorf("the notes are %v", overview)
				}
				return w.allClear()
			}
		}
		spec.TaskTemplate.ForceUpdate = 1
		plan("before a write", false)
		w.machines[1].engine.WriteVolume(w.of("web")[0].container, func(string) string { return "note" })
		plan("after a write", true)
		spec.TaskTemplate.ForceUpdate, spec.Labels = 0, map[string]string{"team": "shop"}
		plan("that replaces no task", false)
		*spec.Mode.Replicated.Replicas = 0
		plan("that removes the task", true)

		w.await("status notes the file", time.Minute, noted(true))
		w.check(w.volume("dismiss", "web"))
		w.check(noted(false)())
		plan("after the dismissal", false)
	})
}
