package git

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// recorded prints a variable of its .env while it builds. Its files migration and release say how these end.
const recorded = `
services:
  migrate:
    build: {context: ., args: [TOKEN]}
    entrypoint: [sh, /migration]
    deploy: {restart_policy: {condition: none}}
  web:
    build: {context: ., args: [TOKEN]}
    entrypoint: [sh, /release]
    stop_signal: SIGKILL
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 2s}}
`

const recordedDockerfile = "FROM IMAGE\nARG TOKEN\nCOPY build migration release /\nRUN echo \"building with $TOKEN\" && sh /build\n"

// TestRecordsOfCommands deploys from a laptop without waiting, and finds each verdict and its cause afterwards.
func TestRecordsOfCommands(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 3)
	const marker = "marker-4711-value"
	f.Write(t, "compose.yaml", recorded, "Dockerfile", recordedDockerfile, ".env", "TOKEN="+marker,
		"build", "true", "migration", "true", "release", "exec sleep 9999")
	const deploy, follow = "skep deploy --detach --name shop -m ", "skep deployments shop last --follow"
	f.Sh(t, deploy+"first")
	f.Want(t, follow, "building with <TOKEN>", "created service shop_web", "first, by root (skep): deployed after")
	f.Want(t, deploy+"same --detach=false; skep deployments shop", "unchanged")

	f.Write(t, "build", "echo no such package; false")
	f.WantFailure(t, deploy+"unbuildable")
	f.WantFailure(t, follow, "no such package", "build failed")
	f.Write(t, "build", "true", "migration", "echo no such column; false")
	f.WantFailure(t, deploy+"migration")
	f.WantFailure(t, follow, "no such column", ": failed after")

	t.Log("The leader changes during a build.")
	f.Write(t, "build", "echo first line; sleep 8", "migration", "true", "release", "sleep 1; echo no such setting; false")
	f.Dev(t, "kill", "m1") // so that another node leads than the one that builds
	f.DockerAfterElection(t, "m2", "node", "update", "--label-add", "elected=1", "m2")
	f.Dev(t, "start", "m1")
	f.WantManagers(t, 3, f.ByRole("manager"))
	leader, err := f.Leader(t, "m1")
	if err != nil || leader == "m1" {
		t.Fatalf("the leader is %q, %v", leader, err)
	}
	f.Sh(t, deploy+"crash >out 2>&1 & until grep -q 'first line' out; do sleep 0.2; done; sleep 1; skep dev kill --name "+f.Name+" "+leader+"; wait $!")
	f.WantFailure(t, follow, "first line", "no such setting", ": failed after")
	f.Want(t, "skep deployments shop unbuildable", "no such package") // which an earlier leader has stored

	t.Log("Viewers see the list, and other teams nothing.")
	for user, want := range map[string]string{"viewer --role viewer": "build failed", "other --role operator --stack blog": "No deployment"} {
		name, _, _ := strings.Cut(user, " ")
		as := "nsenter --net=" + f.Host.NetNS + " env NO_PROXY='*' skep -H " + name
		f.Sh(t, "skep user add "+user+" -o "+name)
		if out := f.Want(t, as+" deployments shop; "+as+" --json deployments shop", want); strings.Contains(out, "no such") {
			t.Errorf("%s reads errors", name)
		}
		f.WantFailure(t, as+" deployments shop last")
	}
	if out := f.Sh(t, "for d in first unbuildable migration crash; do skep --json deployments shop $d; done; skep status"); strings.Contains(out, marker) {
		t.Error("the value of a variable is shown")
	}

	t.Log("A client vanishes during its build.")
	f.Write(t, "build", "echo vanishing; sleep 5")
	f.Sh(t, deploy+"vanished >out 2>&1 & until grep -q vanishing out; do sleep 0.2; done; kill -9 $!")
	began := time.Now()
	f.WantFailure(t, follow, "interrupted")
	if took := time.Since(began); took < 40*time.Second || took > 90*time.Second {
		t.Errorf("it counts as interrupted after %s", took)
	}
}

// TestRecordsOfFailedRollback: the previous version cannot start after the migration of a commit that crashes.
func TestRecordsOfFailedRollback(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	project := strings.Replace(fmt.Sprintf(released, ""), "    environment: [GREETING]", `    volumes: ["log:/log:ro"]`, 1)
	f.Push(t, "First", "compose.yaml", project, "Dockerfile", releasedDockerfile, "build", "true", "migration", "true", "release", "1",
		"start", "grep -q 2 /log/runs || exec sleep 9999; false")
	f.Sh(t, "skep allow builds --stack shop; skep git add shop --every 24h "+url+credentials)
	commit := f.Push(t, "Crash", "release", "2")
	f.WantFailure(t, "skep git sync shop", "the rollback has not succeeded: shop_web")
	if d := f.awaitVerdict(t, "shop", commit, skepv1.DeploymentSummary_FAILED); !strings.Contains(d.GetError(), "the rollback is paused") {
		t.Errorf("got the error %q", d.GetError())
	}
	f.Want(t, "skep deployments shop | grep Crash", "root (skep)")
}

// TestRecordsOfUnusualRollouts: a refused route, canaries and a user's pause are neither a plain success nor a failure to undo.
func TestRecordsOfUnusualRollouts(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	push := func(subject, deploy string) string {
		return f.Push(t, subject, "compose.yaml", `
services:
  web: {image: IMAGE, command: [serve], stop_signal: SIGKILL, hostname: `+subject+`, deploy: {replicas: 2, `+deploy+`}}`)
	}
	const quick, slow = "update_config: {monitor: 1s}", "update_config: {monitor: 1s, delay: 1h}"
	push("first", quick)
	f.Sh(t, "skep https enable; skep git add shop --every 24h "+url+credentials)

	commit := push("paused", slow)
	f.Sh(t, "skep git sync --detach shop; until skep history shop | grep paused; do sleep 0.3; done; skep pause shop_web")
	f.awaitVerdict(t, "shop", commit, skepv1.DeploymentSummary_CANCELED)
	f.Want(t, "docker service inspect shop_web --format '{{.Spec.TaskTemplate.ContainerSpec.Hostname}}'", "paused")

	push("canary", quick+`, labels: {skep.canary: "1"}`)
	f.Want(t, "skep git sync shop; skep deployments shop", "canaries ready")

	commit = push("refused", quick+`, labels: {skep.https: shop.localhost=80, skep.https.auth: absent.localhost/check}`)
	f.WantFailure(t, "skep git sync shop", "absent")
	f.awaitVerdict(t, "shop", commit, skepv1.DeploymentSummary_ROLLED_BACK)
}
