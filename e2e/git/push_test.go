package git

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// shop is built, and reads a stored variable and a project file. A release with the word "broken" does not start.
const shop = `
services:
  web:
    build: .
    entrypoint: [sh, -c, "! grep broken /release && exec sleep 9999"]
    environment: [GREETING]
    volumes: ["./page.txt:/page.txt:ro"]
    stop_signal: SIGKILL
    deploy: {update_config: {failure_action: rollback, monitor: 2s}, rollback_config: {monitor: 1s}}
`

const readShop = `skep exec shop_web sh -c 'echo "$GREETING $(cat /release /page.txt)"'`

// TestPushOverSSH connects a repository, and then meets bad commits, rollbacks and changes of the server's keys.
func TestPushOverSSH(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	url := f.serveSSH(t)
	first := f.Push(t, "First release", "compose.yaml", shop, "Dockerfile", "FROM IMAGE\nCOPY release /release\n", "release", "1", "page.txt", "a")
	f.WantFailure(t, "skep git add shop "+url, "the host key is not confirmed", "skep git trust --yes shop")
	out := f.Want(t, "skep env set shop GREETING=hello; skep allow builds --stack shop; skep git add shop --yes --every 5s "+url,
		"not a security boundary", "Add this deploy key")
	key := f.await(t, "m1", "shop", "refuses the deploy key").GetPublicKey()
	if !strings.Contains(out, key) {
		t.Errorf("the command did not print the key %q", key)
	}
	f.authorize(t, key)
	f.Want(t, "skep git sync shop; skep git ls", first+" First release (Test Author)", "deployed")
	f.Want(t, "skep deployments shop last", "building image", "created service shop_web", "by Test Author: deployed")
	f.Want(t, readShop, "hello 1a")
	f.WantProblem(t, "m1", time.Minute)

	second := f.Push(t, "Second release", "release", "2", "page.txt", "b")
	f.await(t, "m1", "shop", second+" Second release (Test Author): deployed")
	f.Want(t, readShop+"; skep history shop", "hello 2b", second+" Second release (Test Author)")

	bad := f.Push(t, "Bad release", "release", "broken")
	f.await(t, "m1", "shop", second+" Second", "commit "+bad+" failed: ")
	f.WantProblem(t, "m1", time.Minute, "stack shop: commit "+bad+" failed", "The stack runs "+second)
	const attempts = "skep logs skep-git_shop | grep -c deploying"
	before := f.Sh(t, attempts)
	f.Sh(t, "docker service update -d --image skep.invalid/git:1 skep-git_shop; skep restart skep-git_shop; sleep 3")
	if after := f.Sh(t, attempts); after != before {
		t.Errorf("the bad commit was tried again: %s attempts, and then %s", before, after)
	}
	f.WantFailure(t, "skep git sync shop", "commit "+bad+" of stack shop failed")

	f.Sh(t, "git reset -q --hard HEAD~")
	third := f.Push(t, "Forced", "release", "3")
	f.Want(t, "skep git sync shop; "+readShop, third+" Forced", "hello 3b")
	f.WantProblem(t, "m1", time.Minute)

	f.Want(t, "skep rollback shop; skep git sync shop; "+readShop, second+" Second", "commit "+third+" was replaced by hand", "hello 2b")
	f.Want(t, "skep git sync --force shop; "+readShop, "hello 3b")
	f.Want(t, "skep env set shop GREETING=hi; skep git sync shop; "+readShop, "or `skep env apply shop`", "hi 3b")

	withPIN := f.Push(t, "Require a variable", "compose.yaml", strings.Replace(shop, "[GREETING]", `[GREETING, "PIN=${PIN:?}"]`, 1))
	f.WantFailure(t, "skep git sync shop", "`skep env set STACK PIN=VALUE`")
	f.Want(t, "skep env set shop PIN=7; skep git sync shop; skep exec shop_web env", "PIN=7")

	f.Sh(t, "skep git add shop "+url+"x || true; skep git add shop --every 5s "+url)
	f.Want(t, "skep git ls shop", key, "deployed")

	f.authorize(t, "")
	f.WantProblem(t, "m1", time.Minute, "stack shop cannot read its branch", "refuses the deploy key")
	f.authorize(t, key)
	f.serveSSH(t)
	fourth := f.Push(t, "Behind another host key", "page.txt", "c")
	f.await(t, "m1", "shop", withPIN, "host key has changed", "skep git trust shop")
	f.Want(t, "skep git trust --yes shop; "+readShop, fourth, "hi 3c")
	f.WantProblem(t, "m1", time.Minute)

	f.Want(t, "skep git pause shop; skep status", "is paused")
	f.WantFailure(t, "skep git sync shop", "skep git resume shop")
	f.Want(t, "skep git resume shop; skep rm shop; skep status", "stays, and is paused", "it is paused, and has no services")
	fifth := f.Push(t, "After the removal", "page.txt", "d")
	f.WantFailure(t, "skep git sync shop", "skep git resume shop")
	f.Want(t, "skep git resume shop; skep git sync shop; "+readShop, fifth, "hi 3d")
	f.Want(t, "skep rm shop --purge --yes; skep git ls; skep env ls", "no stack follows", "no variables")
	if out := f.Sh(t, "skep ls"); strings.Contains(out, "skep-git") {
		t.Error("the job remains")
	}
}

const site = `
services:
  web:
    image: IMAGE
    entrypoint: [sleep, "9999"]
    environment: ["RELEASE=%s"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: %s}}
`

// TestMonorepoOverHTTPS deploys one directory through outages of a node and the server, and a change of the leader.
func TestMonorepoOverHTTPS(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 3)
	url, credentials := f.ServeHTTPS(t)
	first := f.Push(t, "Start", "sites/blog/compose.yaml", fmt.Sprintf(site, "1", "1s"), "themes/a", "1", "compose.yaml", "not yaml")
	add := "skep git add blog " + url + " --every 5s --path sites/blog --watch themes"
	f.WantFailure(t, add, "--ca-file")
	f.WantFailure(t, add+" --ca-file "+f.ServerDir+"/ca.pem", "requires a token")
	f.WantFailure(t, add+credentials+" --branch master", "no branch master", `"main"`)
	f.WantFailure(t, add, "no branch master")
	f.WantFailure(t, add+" --branch= --path sites", "no compose.yaml")
	f.Want(t, add, "stack blog runs "+first)

	other := f.Push(t, "Elsewhere", "README", "text")
	f.Want(t, "skep git sync blog", first+" Start", "commit "+other+" changes no watched path")
	themed := f.Push(t, "Theme", "themes/a", "2")
	f.Want(t, "skep git sync blog", "runs "+themed)

	crash := f.Push(t, "Crash", "sites/blog/compose.yaml", fmt.Sprintf(site, "1", "1s")+
		"  extra: {image: IMAGE, entrypoint: [sh, -c, 'exit 1'], deploy: {restart_policy: {delay: 100ms}}}")
	f.await(t, "m1", "blog", "an incomplete rollout of "+crash, "commit "+crash+" failed")
	themed = f.Push(t, "Revert", "sites/blog/compose.yaml", fmt.Sprintf(site, "1${UNSET}", "1s"))
	f.Want(t, "skep git sync blog; skep rm --service blog_extra", "UNSET is not set", "service blog_extra is not in the files")
	f.await(t, "m1", "blog", themed+" Revert (Test Author): deployed")

	jobNode := f.WantRunning(t, "m1", "skep-git_blog", 1, time.Minute)[0].Node
	f.Dev(t, "cut", jobNode)
	themed = f.Push(t, "During an outage", "sites/blog/compose.yaml", fmt.Sprintf(site, "3", "1s"))
	time.Sleep(10 * time.Second)
	f.Dev(t, "heal", jobNode)
	f.await(t, "m1", "blog", themed+" During an outage (Test Author): deployed")

	f.Down.Store(true)
	slow := f.Push(t, "Slow", "sites/blog/compose.yaml", fmt.Sprintf(site, "2", "8s"))
	f.await(t, "m1", "blog", themed, "cannot read the branch")
	f.Down.Store(false)
	f.await(t, "m1", "blog", "deploying "+slow)
	leader, err := f.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	f.Dev(t, "kill", leader)
	f.await(t, map[bool]string{true: "m2", false: "m1"}[leader == "m1"], "blog", slow+" Slow (Test Author): deployed")
	f.Dev(t, "start", leader)
	f.WantProblem(t, "m1", 2*time.Minute)
	f.Want(t, "skep exec blog_web env", "RELEASE=2")

	viewer, stranger := f.asUser(t, "vera", "--role viewer --stack blog"), f.asUser(t, "sam", "--role operator --stack other")
	f.Want(t, viewer+"skep git ls", slow)
	f.Want(t, viewer+"! skep git sync blog && ! skep env ls blog", "needs the role operator")
	f.Want(t, stranger+"skep git ls; ! skep git sync blog && ! skep env set blog A=1 && ! skep git add other "+url,
		"no stack follows", "follows no git branch", "outside the scope", "needs the role admin")
	const records = "skep --json git ls; skep --json audit ls --all --tail 1000; docker service inspect skep-git_blog"
	if out := f.Want(t, records, "POST /skep/v1/git"); strings.Contains(out, harness.ForgeToken) {
		t.Error("the token is shown")
	}
}
