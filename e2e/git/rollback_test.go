package git

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// released has a service of each kind that a rollback distinguishes. The files of its image say how each one ends.
const released = `
x-app: &app
  build: .
  entrypoint: [sleep, "9999"]
  stop_signal: SIGKILL
  depends_on: {migrate: {condition: service_completed_successfully}}
  deploy: {update_config: {monitor: 1s}, rollback_config: {monitor: 1s}}
services:
  migrate:
    build: .
    entrypoint: [sh, -c, "cat /release >>/log/runs; sh /migration"]
    volumes: ["log:/log"]
    deploy: {restart_policy: {condition: none}}
  web:
    <<: *app
    entrypoint: [sh, /start]
    environment: [GREETING]
    deploy: {update_config: {monitor: 3s}, rollback_config: {monitor: 1s}}
  worker: {<<: *app}
%s
volumes: {log: {}, data: {}}
`

const exceptions = `
  db: {<<: *app, volumes: ["data:/data"]}
  own: {<<: *app, deploy: {update_config: {monitor: 1s, failure_action: pause}}}`

const (
	releasedDockerfile = "FROM IMAGE\nCOPY build migration start release /\nRUN sh /build\n"
	starts             = `test "$GREETING" != broken && exec sleep 9999`
)

// connectReleased deploys the first release of that project from git, and returns its commit.
func (f *forge) connectReleased(t *testing.T, services string) string {
	t.Helper()
	url, credentials := f.ServeHTTPS(t)
	first := f.Push(t, "First", "compose.yaml", fmt.Sprintf(released, services), "Dockerfile", releasedDockerfile,
		"build", "echo compiling $((6 * 7))", "migration", "true", "start", starts, "release", "1")
	f.Want(t, "skep env set shop GREETING=hello; skep allow builds --stack shop; skep git add shop --every 5s --branch main "+url+credentials,
		"compiling 42", "created service shop_web", "runs "+first)
	return first
}

// awaitReleases waits until services run only some releases, which are given as in "web=1".
func (f *forge) awaitReleases(t *testing.T, releases ...string) {
	t.Helper()
	for _, pair := range releases {
		service, release, _ := strings.Cut(pair, "=")
		f.Sh(t, fmt.Sprintf(`timeout 60 sh -c 'until test "$(skep exec shop_%s cat /release)" = %s; do sleep 0.5; done'`, service, release))
	}
}

// TestFailedCommits pushes a failing build, a failing migration, a crash and a fix.
func TestFailedCommits(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	first := f.connectReleased(t, exceptions)
	f.Want(t, "skep git ls shop", "On failure: roll back", "Protected:  yes")

	bad := f.Push(t, "Unbuildable", "build", "echo no such package; false")
	f.WantFailure(t, "skep git sync shop", "no such package", "commit "+bad+" of stack shop failed")
	f.Want(t, "skep deployments shop "+bad, "no such package", "build failed")
	f.Want(t, "skep --json git ls", "no such package")

	bad = f.Push(t, "No file", "build", "true", "compose.yaml", "services: [")
	f.await(t, "m1", "shop", "commit "+bad+" failed")
	f.Want(t, "skep deployments shop "+bad, "compose.yaml", "refused")

	bad = f.Push(t, "Bad migration", "compose.yaml", fmt.Sprintf(released, exceptions),
		"migration", "echo no such column; false", "release", "2")
	if info := f.await(t, "m1", "shop", "commit "+bad+" failed"); !strings.HasPrefix(info.GetRunning(), first) {
		t.Errorf("after a failed migration, the stack runs %q", info.GetRunning())
	}
	f.Want(t, "skep deployments shop "+bad, "no such column", "shop_migrate (it is a job or a migration)")

	f.Want(t, "skep env set shop GREETING=hi; skep env apply shop; skep exec shop_web env", "shop_migrate is not run again", "GREETING=hi")

	withNew := fmt.Sprintf(released, exceptions+"\n  added: {<<: *app}")
	bad = f.Push(t, "Crash", "compose.yaml", withNew, "migration", "true", "start", "sleep 1; echo no such setting; false", "release", "3")
	f.await(t, "m1", "shop", "an incomplete rollout of "+bad+", and otherwise "+first, "commit "+bad+" failed")
	f.Want(t, "skep deployments shop "+bad, "no such setting", "rolled back: shop_web, shop_worker; not rolled back: shop_added (it is new), "+
		"shop_db (it writes data), shop_migrate (it is a job or a migration), shop_own (it has a failure_action)")
	f.awaitReleases(t, "web=1", "worker=1", "db=3", "own=3", "added=3")
	f.WantFailure(t, "skep env apply shop", "parts of several commits", "`skep git sync --force shop`")
	time.Sleep(12 * time.Second) // two checks
	f.Want(t, "echo records: $(skep deployments shop | grep -c "+bad+"); "+
		"echo attempts: $(skep logs skep-git_shop | grep -c 'deploying "+bad+"')",
		"records: 1\n", "attempts: 1")

	f.Push(t, "Unbuildable again", "build", "false")
	f.WantFailure(t, "skep git sync shop")
	f.WantFailure(t, "skep env apply shop", "parts of several commits")

	fixed := f.Push(t, "Fix", "build", "true", "migration", "echo runs: $(cat /log/runs).", "start", starts, "release", "4")
	f.await(t, "m1", "shop", fixed+" Fix (Test Author): deployed")
	f.awaitReleases(t, "web=4", "db=4")
	f.Want(t, "skep logs shop_migrate", "runs: 1234.")

	f.Want(t, "skep git set shop --on-failure stop", "On failure: stop")
	f.Push(t, "Crash again", "start", "false", "release", "5")
	f.WantFailure(t, "skep git sync shop", "`skep git set shop --on-failure rollback`")
	f.awaitReleases(t, "worker=5")
}

// TestApplyVariables changes a variable of a stack that has been rolled back, and then deploys it by hand.
func TestApplyVariables(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	f.WantFailure(t, "skep env apply shop", "follows no git branch", "its next deployment")
	first := f.connectReleased(t, "")
	second := f.Push(t, "Second", "release", "2")
	const read = `; skep exec shop_web sh -c 'echo "$GREETING $(cat /release)."'`
	f.Want(t, "skep git sync shop; skep rollback shop; skep git ls", first+" First")
	f.Want(t, f.Commands(t, "docs/use/variables.md", "Applying a change")+read,
		"`skep env apply shop`", "updated service shop_web", "runs "+first, "hi 1.")
	f.Want(t, "skep git sync shop"+read, "runs "+first, second+" was replaced by hand", "hi 1.")

	t.Log("A bad value is rolled back. A server may also serve a commit that has left the branch.")
	f.WantFailure(t, "skep env set shop GREETING=broken; skep env apply shop", "rolled back: shop_web")
	f.await(t, "m1", "shop", first+" First", "applying the variables failed")
	f.Sh(t, "skep git pause shop; git checkout -q --orphan other; git commit -qm Other; "+
		"git push -qf origin other:main "+second+":refs/heads/old")
	f.WantFailure(t, "skep env set shop GREETING=hey; skep env apply shop", "cannot fetch commit "+first, "`skep git sync shop`")
	f.Want(t, "git -C "+f.ServerDir+"/shop.git config uploadpack.allowReachableSHA1InWant true; skep env apply shop"+read, "hey 1.")

	t.Log("A deployment by hand asks first.")
	const deploy = "skep deploy --name shop --wait"
	f.WantFailure(t, deploy, "follows the branch main", "--override-git")
	f.WantFailure(t, answering("echo n", deploy), "Deploy your files in its place?", "nothing was changed")
	f.Want(t, "skep deploy --name shop --plan"+read, "follows the branch main", "hey 1.")
	f.Want(t, answering("echo y", deploy)+read, "hey 2.")
	f.WantFailure(t, "skep env apply shop", "no recorded commit")
	f.Want(t, f.Commands(t, "docs/use/git.md", "Deploying by hand"), "its next commit replaces")
	f.Want(t, "skep git set shop --protect=false; "+deploy, "follows the branch main", "`skep git set shop --protect`")
	f.Want(t, "skep git add shop --branch main $(skep git ls shop | grep -o 'https://.*'); skep git ls shop",
		"Protected:  no", "On failure: roll back")
	f.Want(t, "skep git set shop --on-failure rollback --protect", "Protected:  yes")
}

// TestLeaderChangeDuringBuild demotes, and then kills, the leader that builds the images of a git job.
func TestLeaderChangeDuringBuild(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 3)
	url, credentials := f.ServeHTTPS(t)
	const project = `services: {web: {build: ., entrypoint: [sleep, "9999"], stop_signal: SIGKILL,
  deploy: {update_config: {monitor: 1s}, placement: {constraints: [node.hostname==m1]}}}}`
	f.Push(t, "First", "compose.yaml", project, "Dockerfile", "FROM IMAGE\n")
	f.Sh(t, "skep allow builds --stack shop; skep git add shop --every 24h "+url+credentials+
		"; docker service update -q --constraint-add node.hostname==m1 skep-git_shop")
	for i, end := range []string{"docker node demote ", "skep dev kill --name " + f.Name + " "} {
		leader := f.leaderOtherThan(t, "m1")
		commit := f.Push(t, "Slow", "Dockerfile", fmt.Sprintf("FROM IMAGE\nRUN echo began $((6 * 7)) %d; sleep 6\n", i))
		f.Want(t, `rm -f ../out; skep git sync shop >../out 2>&1 & timeout 60 sh -c 'until grep -qs "began 42" ../out; do sleep 0.2; done'; `+
			end+leader+"; wait $! || true; cat ../out", "[another attempt]", "runs "+commit)
		f.Want(t, "skep deployments shop "+commit+"; echo records: $(skep deployments shop | grep -c "+commit+")",
			"began 42", "deployed after", "records: 1")
		if i == 0 {
			f.Sh(t, "docker node promote "+leader)
			f.WantManagers(t, 3, f.ByRole("manager"))
		}
	}
}

// leaderOtherThan makes another manager than a node lead, and returns its name.
func (f *forge) leaderOtherThan(t *testing.T, node string) string {
	t.Helper()
	f.Dev(t, "kill", node)
	f.DockerAfterElection(t, "m2", "node", "update", "--label-add", "elected=1", "m2")
	f.Dev(t, "start", node)
	f.WantManagers(t, 3, f.ByRole("manager"))
	leader, err := f.Leader(t, node)
	if err != nil || leader == node {
		t.Fatalf("the leader is %q, %v", leader, err)
	}
	return leader
}

// TestRollbackAfterRestart restarts a crashing commit, as users do, and then follows the advice.
func TestRollbackAfterRestart(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	const file = `services:
  web: {image: IMAGE, command: [%s], volumes: [data:/data], deploy: {update_config: {monitor: 2s}, rollback_config: {monitor: 1s}}}
volumes: {data: {}}`
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	good := f.Push(t, "Good", "compose.yaml", fmt.Sprintf(file, "serve"))
	f.Sh(t, "skep git add shop "+url+credentials)
	bad := f.Push(t, "Crash", "compose.yaml", fmt.Sprintf(file, "exit, '1'"))
	f.WantFailure(t, "skep git sync shop", "shop_web is still broken: to roll back, run `skep rollback shop 1`")
	f.WantFailure(t, "skep restart shop_web")
	f.Want(t, "skep git ls shop", "an incomplete rollout of "+bad)

	f.Sh(t, "skep rollback shop 1")
	out := f.Want(t, "skep git ls shop; skep status || true; skep deployments shop", "The stack runs "+good, "undone")
	if strings.Contains(out, "still broken") || strings.Contains(out, "rolled back by hand") {
		t.Error("the stack is not reported as it runs")
	}
	f.Sh(t, "skep env set shop UNUSED=1; skep env apply shop")
}
