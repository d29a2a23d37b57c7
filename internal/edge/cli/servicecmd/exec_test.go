package servicecmd_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// TestExec checks that a service, slot or task selects a container, preferably a local one, and that the exit code is
// passed on.
func TestExec(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.NewTasks = func(s *swarm.Service) []swarm.Task {
		tasks := fakeswarm.AllRunning(s)
		for i := range tasks {
			tasks[i].Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: fmt.Sprintf("c%d", tasks[i].Slot)}
			if tasks[i].Slot != 3 { // which runs on the node that is asked
				tasks[i].NodeID = "n2"
			}
		}
		return tasks
	}
	clitest.Must(t, host, "deploy", "--resolve-image=never", clitest.WriteCompose(t,
		"name: s\nservices: {a: {image: x, deploy: {replicas: 3, update_config: {monitor: 1ms}}}, none: {image: x, deploy: {replicas: 0}}}\n"))
	task := f.Tasks[1].ID
	for _, c := range []struct{ args, on string }{{"s_a", "c3"}, {"s_a.1", "c1"}, {"s_a.2", "c2"}, {task, "c2"}} {
		out, err := clitest.Run(t, host, "exec", "-u", "me", "-w", "/tmp", "-e", "A=1", c.args, "ls", "-l")
		exit, ok := errors.AsType[cmdutil.ExitError](err)
		if out != "ran on "+c.on+"\n" || !ok || exit.Code != 7 {
			t.Errorf("exec %s: %q, %v, want it on %s", c.args, out, err, c.on)
		}
	}
	want := container.ExecCreateRequest{
		User: "me", WorkingDir: "/tmp", Env: []string{"A=1"}, Cmd: []string{"ls", "-l"}, AttachStdout: true, AttachStderr: true,
	}
	if d := cmp.Diff(want, f.Command); d != "" {
		t.Error(d)
	}
	if _, err := clitest.Run(t, host, "exec", "s_a"); err == nil || f.Command.Cmd[0] != "sh" {
		t.Errorf("without a command %q runs", f.Command.Cmd)
	}
	for args, want := range map[string]string{
		"s_none": "no task of s_none runs: `skep explain s_none` says why", "s_a.9": "no task of s_a.9 runs",
		"what": "there is no service or task what",
	} {
		if _, err := clitest.Run(t, host, "exec", args, "ls"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("exec %s: %v", args, err)
		}
	}
}

// TestExecOnNode checks that the name which `skep top` shows selects the task of a global service.
func TestExecOnNode(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.NewTasks = func(s *swarm.Service) []swarm.Task {
		tasks := fakeswarm.AllRunning(s)
		tasks[0].Slot = 0
		tasks[0].Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: "c"}
		return tasks
	}
	clitest.Must(t, host, "deploy", "--resolve-image=never", clitest.WriteCompose(t,
		"name: s\nservices: {a: {image: x, deploy: {mode: global, update_config: {monitor: 1ms}}}}\n"))
	// The fake swarm has one node, which it returns for any name.
	if out, err := clitest.Run(t, host, "exec", "s_a.server.example", "ls"); out != "ran on c\n" {
		t.Errorf("%q, %v", out, err)
	}
}
