package cli_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

func TestTextOfTasksCannotControlTerminal(t *testing.T) {
	const text, shown = "no user \x1b]0;title\a\u009b2J", `no user \u001b]0;title\u0007\u009b2J`
	f, host := fakeswarm.Start(t)
	f.NewTasks = fakeswarm.AllRunning
	clitest.Must(t, host, "deploy", "--resolve-image=never", clitest.WriteCompose(t, "name: s\nservices: {a: {image: x}}\n"))
	f.Tasks[0].Status.State, f.Tasks[0].Status.Err = swarm.TaskStateFailed, text+"\nforged\trow"
	if out := clitest.Must(t, host, "ps", "s_a"); !strings.Contains(out, shown+" forged row") {
		t.Errorf("ps prints %q", out)
	}
	exact, _ := json.Marshal(f.Tasks[0].Status.Err)
	if out := clitest.Must(t, host, "--json", "ps", "s_a"); !strings.Contains(out, string(exact)) {
		t.Errorf("the JSON is %q", out)
	}
}
