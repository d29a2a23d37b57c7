package cli_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/skep-dev/skep/internal/edge/cli"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
	"github.com/skep-dev/skep/internal/sim/golden"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"skep": func() { os.Exit(program()) }})
}

// program is what cmd/skep does, with a daemon that prints its configuration.
func program() int {
	root := cli.New(cmdutil.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Getenv: os.Getenv, Environ: os.Environ,
		Executable: os.Args[0], Version: "0.2.0+abc",
		Daemon: func(_ context.Context, d daemonconfig.Daemon) error {
			fmt.Printf("%+v\n", d)
			return nil
		},
	})
	root.SetArgs(os.Args[1:])
	if err := root.Execute(); err != nil {
		fmt.Fprintln(os.Stderr, "skep: "+err.Error())
		return 1
	}
	return 0
}

// TestScripts runs what needs no daemon: help, flags, refusals.
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{Dir: "testdata/script", UpdateScripts: golden.Updating(), Setup: func(env *testscript.Env) error {
		env.Setenv("SKEP_HOST", "unix://"+env.WorkDir+"/none.sock") // the default would reach a node that runs on this machine
		return nil
	}})
}

// TestOutput compares all that the commands which list things print with testdata/output.txtar.
func TestOutput(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.NewTasks = func(s *swarm.Service) []swarm.Task {
		tasks := fakeswarm.AllRunning(s)
		for i := range tasks { // times differ in every run
			tasks[i].Status.Timestamp, tasks[i].CreatedAt = time.Time{}, time.Time{}
		}
		return tasks
	}
	s := &clitest.Transcript{Host: host}
	s.Run(t, "without services", "ls")
	clitest.Must(t, host, "deploy", "--resolve-image=never",
		clitest.WriteCompose(t, "name: s\nservices: {a: {image: x, ports: [{target: 80, published: '8080', mode: host}]}}\n"))
	f.Services["id-s_a"].ServiceStatus = &swarm.ServiceStatus{RunningTasks: 1, DesiredTasks: 1}
	f.Tasks = append(f.Tasks, swarm.Task{
		ID: "old", ServiceID: "id-s_a", Slot: 1, NodeID: "n1", DesiredState: swarm.TaskStateShutdown,
		Status: swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "task: non-zero exit (1)"},
	})
	for _, args := range []string{
		"ls", "ls s", "ls nothing", "ps", "ps -a s_a", "nodes", "token", "token manager", "explain web", "explain nothing", "history web",
		"--json history web", "rollback web --plan", "rollback web 3", "rollback web one", "history web 10 12", "history web 10",
		"history web 10 new", "history s", "--json history s", "history s 1 2", "rollback s --plan", "rollback s 1 --detach",
		"pause web", "resume web", "run --cancel report", "run --cancel --detach report", "--json run --cancel report",
		"logs s_a", "logs id-s_a-t1", "logs --raw s_a", "logs nothing", "logs --request 7 --grep x s_a", "logs --request= s_a",
		"top", "top web --sort memory", "top --sort age", "top --hour",
		"top --since 7d --sort memory", "top --since yesterday", "top --hour --since 1h",
		"top nothing", "--json top", "net check", "net check clean", "net check nothing", "allow", "allow privileged", "disallow",
		"net encrypt", "--json net encrypt",
		"defaults ls", "defaults set read-only --plan", "defaults set read-only cap-drop=ALL --stack shop", "defaults rm read-only=true",
		"--json defaults ls",
		"policy ls", "policy ls no-floating-tags", "policy set no-floating-tags --except monitoring", "policy set no-floating-tags --plan",
		"policy set no-tags", "policy export",
		"--json ls", "--json ps", "--json nodes", "--json token", "--json explain web", "--json logs s_a", "--json net check",
		"--json allow", "registry ls", "--json registry ls", "registry logout https://registry.test/",
	} {
		s.Run(t, "", strings.Fields(args)...)
	}
	f.Services["id-s_a"].ServiceStatus = &swarm.ServiceStatus{DesiredTasks: 1, CompletedTasks: 1}
	s.Run(t, "ran once and succeeded", "ls")
	f.Overview = `{"clusterId":"c1","leaderId":"n1","raftIndex":"42","quorum":{"voters":3,"reachable":2},"nodes":[` +
		`{"id":"n1","hostname":"n1","role":"manager","state":"ready","availability":"active","address":"10.0.0.1",` +
		`"reachability":"reachable","leader":true,"runningTasks":2},` +
		`{"id":"n2","hostname":"n2","role":"manager","state":"down","availability":"active","reachability":"unreachable",` +
		`"message":"heartbeat failure"},` +
		`{"id":"n3","hostname":"n3","role":"manager","state":"ready","availability":"active","reachability":"reachable"}],` +
		`"services":[{"id":"s1","name":"web","mode":"replicated","desired":"3","running":"2","reason":"1 task waits: no suitable ` +
		`node"}],"problems":["node n2 is down: heartbeat failure"]}`
	s.Run(t, "", "status")
	s.Run(t, "", "--json", "status")
	f.Overview = `{"clusterId":"c1","leaderId":"n1","raftIndex":"42","level":{"level":2,"newest":2}}`
	s.Run(t, "after an upgrade", "status")
	f.Overview = `{"clusterId":"c1","leaderId":"n1","raftIndex":"42","level":{"level":1,"newest":2,"waitsFor":["n2 ` +
		`(0.2.0+abc)","n3 (0.2.0+abc)"]}}`
	s.Run(t, "during an upgrade", "status")
	f.Overview = ""
	s.Run(t, "of another daemon than Skep", "status")
	f.Manager = false
	s.Run(t, "on a worker", "status")
	f.State = swarm.LocalNodeStateInactive
	s.Run(t, "without a swarm", "status")
	s.Run(t, "without a swarm", "ls")
	s.Compare(t, "testdata/output.txtar")
	for _, file := range s.Archive.Files {
		if strings.Contains(file.Name, "--json") && !strings.Contains(file.Name, "logs") {
			if text, _, _ := strings.Cut(string(file.Data), "error: "); !json.Valid([]byte(text)) {
				t.Errorf("%s prints no JSON", file.Name)
			}
		}
	}
}

func TestOnlyManagersAnswer(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.Manager = false
	for _, args := range []string{"ls", "ps", "nodes", "token", "rm x", "scale a=1", "logs x", "explain x"} {
		if _, err := clitest.Run(t, host, strings.Fields(args)...); !errors.Is(err, cmdutil.ErrNotManager) {
			t.Errorf("%s on a worker: %v", args, err)
		}
	}
}
