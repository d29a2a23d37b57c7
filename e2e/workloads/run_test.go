package workloads

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// runFunctions are for scripts about one-off commands. `web [FLAGS] -- SCRIPT` runs a script with the settings of shop_web.
const runFunctions = `
web() { skep run --no-entrypoint shop_web "${@:1:$#-1}" sh -c "${@: -1}"; }
within() { for _ in $(seq 150); do "$@" && return; sleep 0.2; done; return 1; }
`

// shellOn returns a shell in a project's directory whose skep and docker connect to a node.
func shellOn(t *testing.T, p *harness.Project, node string) harness.Shell {
	t.Helper()
	host := "unix://" + p.Node(t, node).Socket
	return harness.Shell{
		"-C", p.Dir, "SKEP_HOST=" + host, "DOCKER_HOST=" + host, "DOCKER_CONFIG=" + p.Dir,
		"PATH=" + filepath.Dir(harness.SkepBinary(t)) + ":" + os.Getenv("PATH"),
	}
}

// jobStreams checks the streams of commands through two managers, of which at most one has their volume.
func jobStreams(t *testing.T, p *harness.Project) {
	for _, node := range []string{"m1", "m2"} {
		shellOn(t, p, node).Run(t, runFunctions+`
			head -c 3000000 /dev/urandom >dump
			web -i -e GREETING=hi -- 'cat; echo "$GREETING from $(hostname)" >&2' <dump | cmp - dump`, "hi from")
	}
	shell := shellOn(t, p, "m2")
	shell.Run(t, runFunctions+`
		if web -- 'cat >/data/dropped' <dump || skep exec shop_web cat <dump; then exit 1; fi
		mkfifo keyboard; exec 3<>keyboard; echo keys >&3
		script -qec "stty rows 31 cols 97
			skep run -it --no-entrypoint shop_web -- sh -c 'stty size; read line; echo got \$line'" /dev/null <keyboard`, "add -i", "31 97", "got keys")

	t.Log("A command is killed instead of taking a lost client for the end of its input.")
	shell.Run(t, runFunctions+`
		mkfifo input; exec 3<>input
		skep run -i --no-entrypoint shop_web -- sh -c 'echo ready; cat; touch /data/committed' <input >output 2>errors &
		echo row >&3; within grep -q row output; kill $!
		if wait $!; then exit 1; fi
		job=$(grep -o 'shop_web-run-[a-z0-9]*' errors | head -1)
		within sh -c "skep runs $job | grep 'exit (137)'"
		skep runs $job 1; skep exec shop_web sh -c '[ ! -e /data/committed ]'`, "ready")
}

// leaveStopsTasks checks that a task gets its stop signal when its node leaves the swarm.
func leaveStopsTasks(t *testing.T, p *harness.Project) {
	shellOn(t, p, "m3").Run(t, runFunctions+`
		docker service create -d --no-resolve-image --name flush --constraint node.id==$(docker info -f '{{.Swarm.NodeID}}') \
			--mount source=flushed,target=/v --entrypoint sh `+testimage.V1+` -c 'trap "echo all >/v/rows; exit" TERM; touch /v/up; sleep 999 & wait'
		within skep exec flush ls /v/up
		skep nodes leave --force --yes
		docker run --rm --network none -v flushed:/v --entrypoint cat `+testimage.V1+` /v/rows | grep -x all`)
}

// TestLargeDump passes a gigabyte out of a task on another node and back in, and then breaks the connection at both ends.
func TestLargeDump(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", `services: {web: {image: IMAGE, command: [serve], deploy: {placement: {constraints: [node.role==worker]}}}}`)
	p.Must(t, "", harness.DeployAndWait)
	shell := shellOn(t, p, "m1")
	t.Log(shell.Run(t, runFunctions+`
		time web -- 'mkfifo /tmp/f; md5sum </tmp/f >&2 & head -c 1073741824 /dev/urandom | tee /tmp/f; wait' >dump 2>written
		[ $(stat -c %s dump) = 1073741824 ]; md5sum <dump | cmp - written`))
	t.Log(shell.Run(t, runFunctions+`time web -i -- md5sum <dump | cmp - written; rm dump`))

	// Both commands succeed, so only the stream can show the loss.
	for _, node := range []string{"w1", "m1"} {
		shell.Run(t, runFunctions+`
			rm -f part; web -- 'echo first; sleep 3; echo last' >part &
			within grep -qs first part
			skep dev kill --name `+s.Name+` `+node+`; skep dev start --name `+s.Name+` `+node+`
			if wait $!; then exit 1; fi`, "the output is incomplete")
		s.WantProblem(t, "m1", time.Minute)
	}
}
