package containerd_test

import (
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// Containers that stop with the daemon must not count as stopped by a user, or the policy "unless-stopped" would not
// restart them.
func TestHalt(t *testing.T) {
	slow.Skip(t)
	b := newBench(t, nil).withBusybox(t)
	run := func(policy container.RestartPolicyMode) string {
		const script = "trap 'exit 3' USR2; echo ready; while :; do sleep 0.1; done"
		id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", script}, StopSignal: "USR2"},
			&container.HostConfig{RestartPolicy: container.RestartPolicy{Name: policy}})
		// The kernel discards a signal for which process 1 has no handler yet.
		until(t, "it handles the signal", func() bool { return b.logs(t, id) != "" })
		return id
	}
	unless, no, stopped := run("unless-stopped"), run("no"), run("unless-stopped")
	if err := b.Stop(t.Context(), stopped, "", nil); err != nil {
		t.Fatal(err)
	}
	if err := b.Halt(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{unless, no, stopped} {
		if s := b.state(t, id); s.Status != container.StateExited || s.ExitCode != 3 {
			t.Errorf("%+v", s)
		}
	}
	b.restart(t)
	until(t, "it runs again", func() bool { return b.state(t, unless).Running })
	if b.state(t, no).Running || b.state(t, stopped).Running {
		t.Error("containers run that nothing starts again")
	}
}
