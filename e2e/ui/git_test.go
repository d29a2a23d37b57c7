package ui

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// gitShop serves its version and a variable. The files build, migration and start say how these steps end. Its
// argument is the volume of the service store.
const gitShop = `
x-app: &app {build: ., stop_signal: SIGKILL, deploy: {update_config: {monitor: 3s}}}
services:
  migrate:
    build: .
    entrypoint: [sh, /migration]
    deploy: {restart_policy: {condition: none}}
  store:
    <<: *app
    entrypoint: [sleep, "9999"]
    volumes: ["%s:/data"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  web:
    <<: *app
    entrypoint: [sh, -ec, '. /start; echo $$(cat /version) $$GREETING >/tmp/index.html; exec busybox httpd -f -h /tmp']
    environment: [GREETING]
    ports: ["${PORT}:80"]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {%[1]s: {}}
`

const (
	gitShopDockerfile = "FROM IMAGE\nCOPY build migration start version /\nRUN sh /build\n"
	// storedPassword is a stored variable that no page may show unasked.
	storedPassword = "marker-4711-value"
	// deploymentTime bounds a build and its rollout.
	deploymentTime = time.Minute
)

// gitUI is a swarm with the stacks staging and production, which follow the branches of those names, and an operator's
// browser.
type gitUI struct {
	*namedSwarm

	clone *harness.Forge
	b     *tab
}

// TestDeploymentsFromGit has an operator who has only a browser deploy commits from Gitea, and find out why they fail.
func TestDeploymentsFromGit(t *testing.T) {
	harness.SkipUnlessFull(t)
	g := newGitUI(t)
	b := g.b

	t.Log("A build fails on staging. Its log grows while it runs.")
	unbuildable := g.push(t, "staging", "Add <img src=x> search", "version", "v2",
		"build", "echo fetching $((6*7)); sleep 6; echo no such package; false")
	b.dialog(t, uiPages+"stack?name=staging", "#do-sync-staging")
	b.inspect(t, "git-deploy", smallAndLarge...)
	b.apply(t, "branch staging of")
	b.shows(t, deploymentTime, unbuildable, "fetching 42", "Preparing")
	b.shows(t, deploymentTime, "The build failed", "no such package", "Test Author", "Retry")
	b.inspect(t, "deployment-build-failed", smallAndLarge...)
	failedBuild := js[string](t, b, "location.href")
	g.wantServed(t, "staging", "v1 hello")
	b.press(t, "#do-sync-staging")
	b.apply(t, "Retry the deployment")
	b.shows(t, deploymentTime, "Preparing")
	b.open(t, uiPages+"stack?name=staging", "Deployment in progress", "View deployment")
	b.inspect(t, "stack-deploying", smallAndLarge[1])
	b.shows(t, deploymentTime, "Build failed", "Retry")

	t.Log("The fix works on staging, and its migration fails in production.")
	second := g.deploy(t, "staging", "Fix the build", "build", "true")
	b.shows(t, deploymentTime, second, "Deployed")
	g.wantServed(t, "staging", "v2 hello")
	g.deploy(t, "production", "Add a column", "migration", "echo no such table: orders; false")
	b.shows(t, deploymentTime, "The deployment failed", "no such table: orders")
	b.open(t, uiPages+"overview", "View deployment")
	b.choose(t, "View deployment", "no such table: orders")
	g.wantServed(t, "production", "v1 hello")
	b.shows(t, time.Minute, "The stack now runs "+g.commitOf(t, "First"))
	b.choose(t, "Back to the stack", "Problems", g.commitOf(t, "First"))
	b.inspect(t, "stack-migration-failed", smallAndLarge...)

	t.Log("A commit crashes at its start, and is rolled back.")
	g.deploy(t, "production", "Read a setting", "migration", "true", "version", "v3", "start", "echo no such setting: CACHE; exit 3")
	b.shows(t, deploymentTime, "no such setting: CACHE", "Rolled back: production_web", "Not rolled back: production_store (it writes data)")
	g.wantServed(t, "production", "v1 hello")
	b.inspect(t, "deployment-rolled-back", smallAndLarge...)
	b.choose(t, "Back to the stack", "Rolled back", "Failed")
	b.inspect(t, "stack-rolled-back", smallAndLarge...)

	t.Log("A revert repairs it.")
	g.Sh(t, "git revert --no-commit HEAD; git checkout HEAD migration")
	revert := g.deploy(t, "production", "Revert the setting")
	b.shows(t, deploymentTime, revert, "Deployed")
	g.wantServed(t, "production", "v2 hello")

	t.Log("Save and apply keeps the running commit, although the branch has a newer one.")
	g.push(t, "production", "Rename the volume", "version", "v4", "compose.yaml", fmt.Sprintf(gitShop, "files"))
	browseVariables(t, g, revert)

	t.Log("That commit is held until the operator has seen its warning.")
	g.sync(t, "production")
	b.shows(t, deploymentTime, "The commit is held")
	g.wantServed(t, "production", "v2 welcome")
	b.press(t, "#do-accept-production")
	b.shows(t, time.Minute, "Accept and deploy")
	b.inspect(t, "git-accept", smallAndLarge...)
	b.apply(t, "no longer mounts volume production_data")
	b.shows(t, deploymentTime, "Rename the volume", "Deployed", "warning")
	g.wantServed(t, "production", "v4 welcome")
	b.inspect(t, "deployment-warning", smallAndLarge...)

	t.Run("by hand", func(t *testing.T) { browseByHand(t, g) })
	t.Run("others", func(t *testing.T) { browseAsOthers(t, g, failedBuild) })
}

func newGitUI(t *testing.T) *gitUI {
	t.Helper()
	s := newNamedSwarm(t, 1)
	g, gitea := &gitUI{namedSwarm: s, clone: &harness.Forge{Example: s.Example}}, s.host.NewGitea(t)
	gitea.Post(t, "/user/repos", `{"name": "shop"}`)
	url := gitea.URL + "/alice/shop.git"
	t.Setenv("GIT_SSL_CAINFO", gitea.CAFile)
	s.Sh(t, fmt.Sprintf(`git init -q -b main; git remote add origin %s
		git config user.name "Test Author"; git config user.email author@example.com`,
		strings.Replace(url, "://", "://alice:"+harness.GiteaPassword+"@", 1)))
	g.push(t, "staging", "First", "compose.yaml", fmt.Sprintf(gitShop, "data"), "Dockerfile", gitShopDockerfile,
		"version", "v1", "build", "true", "migration", "true", "start", "true")
	s.Sh(t, "nsenter --net="+s.host.NetNS+" git push -q origin HEAD:refs/heads/production; skep https enable; skep ui serve "+uiHost)
	for _, stack := range []string{"staging", "production"} {
		s.Sh(t, fmt.Sprintf(`skep allow builds --stack %[1]s; skep env set %[1]s PORT=%s GREETING=hello PASSWORD=%s
			skep git add %[1]s %[4]s --branch %[1]s --ca-file %[5]s --every 24h --yes`, stack, portOf(stack), storedPassword, url, gitea.CAFile))
		g.wantServed(t, stack, "v1 hello")
	}
	g.b = g.signIn(t, "olga --role operator --stack staging --stack production")
	return g
}

func portOf(stack string) string {
	return map[string]string{"staging": "8081", "production": "8082"}[stack]
}

// signIn opens a browser with a new link.
func (g *gitUI) signIn(t *testing.T, args string) *tab {
	t.Helper()
	b, _ := g.openBrowser(t, t.TempDir())
	harness.Eventually(t, time.Minute, "the name is served", func() error { return chromedp.Do(b.ctx, chromedp.Navigate(uiOrigin)) })
	b.open(t, g.addLink(t, args), "Role: ", "Live")
	return b
}

// push commits files, given as names and texts, to a branch. It returns the commit's ID and subject.
func (g *gitUI) push(t *testing.T, branch, subject string, files ...string) string {
	t.Helper()
	g.clone.Write(t, files...)
	g.Sh(t, fmt.Sprintf("git add -A; git commit -q -m '%s'; nsenter --net=%s git push -q origin HEAD:refs/heads/%s", subject, g.host.NetNS, branch))
	return g.commitOf(t, subject)
}

func (g *gitUI) commitOf(t *testing.T, subject string) string {
	t.Helper()
	return harness.LastLine(g.Sh(t, "git log -1 --abbrev=7 --format='%h %s' -F --grep '"+subject+"'"))
}

// sync presses Deploy or Retry, which leads to the page of the deployment.
func (g *gitUI) sync(t *testing.T, stack string) {
	t.Helper()
	g.b.dialog(t, uiPages+"stack?name="+stack, "#do-sync-"+stack)
	g.b.apply(t, "deploy its newest commit")
	g.b.shows(t, time.Minute, "Back to the stack")
}

// deploy is push and sync.
func (g *gitUI) deploy(t *testing.T, stack, subject string, files ...string) string {
	t.Helper()
	commit := g.push(t, stack, subject, files...)
	g.sync(t, stack)
	return commit
}

// wantServed waits until a stack responds with a text.
func (g *gitUI) wantServed(t *testing.T, stack, want string) {
	t.Helper()
	url := "http://" + net.JoinHostPort(g.Node(t, "m1").Addr, portOf(stack))
	harness.Eventually(t, time.Minute, stack+" serves "+want, func() error {
		out, err := harness.Try(t, 10*time.Second, "nsenter", "--net="+g.host.NetNS, "curl", "-sS", "-m", "3", "--noproxy", "*", url)
		if err != nil || strings.TrimSpace(out) != want {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

// browseVariables changes a variable of production, which runs a commit.
func browseVariables(t *testing.T, g *gitUI, running string) {
	t.Helper()
	const text = "document.getElementById('plan-variables').value"
	b := g.b
	b.dialog(t, uiPages+"service?name=production_web", "#do-environment-production_web")
	b.shows(t, time.Minute, "the next push undoes this edit")
	b.inspect(t, "git-environment", smallAndLarge...)
	b.choose(t, "Variables on the stack's page", "Deployments")
	b.press(t, "#do-variables-production")
	b.shows(t, time.Minute, "Show values")
	if strings.Contains(js[string](t, b, "document.body.innerHTML"), storedPassword) {
		t.Error("the dialog has a stored value before the user has asked for it")
	}
	b.write(t, "plan-variables", strings.Replace(js[string](t, b, text), "GREETING=(hidden)", "GREETING=welcome", 1))
	b.shows(t, time.Minute, "change GREETING", "Save and apply")
	b.inspect(t, "variables", smallAndLarge...)
	b.press(t, "#plan-button-values")
	harness.Eventually(t, time.Minute, "the values are shown", func() error {
		return harness.Contains(js[string](t, b, text), "GREETING=welcome\nPASSWORD="+storedPassword)
	})
	b.apply(t, running)
	b.shows(t, deploymentTime, "Back to the stack", running, "Deployed")
	g.wantServed(t, "production", "v2 welcome")
	if out := g.Sh(t, "skep env ls production"); strings.Count(out, "operator: ") != 1 {
		t.Error("the operator is not the author of exactly one variable")
	}
}

// browseByHand edits a stack on a protected connection.
func browseByHand(t *testing.T, g *gitUI) {
	t.Helper()
	b := g.b
	b.dialog(t, uiPages+"stack?name=staging", "#do-edit-staging")
	b.write(t, "plan-file", strings.Replace(js[string](t, b, "document.getElementById('plan-file').value"), "GREETING: hello", "GREETING: edited", 1))
	b.shows(t, time.Minute, "follows the branch staging", "Deploy by hand anyway")
	if js[bool](t, b, "document.getElementById('plan-apply') !== null") {
		t.Error("the plan can be applied without consent")
	}
	b.inspect(t, "git-edit", smallAndLarge...)
	b.press(t, "#plan-consent")
	b.apply(t)
	g.wantServed(t, "staging", "v2 edited")
	b.choose(t, "Deployment ", "Back to the stack", "Deployed", "updated service staging_web")

	t.Log("Without protection, a deployment by hand only warns.")
	g.Sh(t, "skep git set staging --protect=false")
	b.dialog(t, uiPages+"stack?name=staging", "#do-deploy-staging")
	b.write(t, "plan-file", "services: {extra: {image: "+testimage.V1+"}}")
	b.shows(t, time.Minute, "follows the branch staging", "skep git set staging --protect")
	if js[bool](t, b, "document.getElementById('plan-apply') === null") {
		t.Error("the plan cannot be applied")
	}
	b.answer(t, true)
	b.press(t, "#plan-cancel")

	t.Log("The operator returns to the commit.")
	b.dialog(t, uiPages+"stack?name=staging", "#do-sync-staging")
	b.apply(t, "deploy its newest commit")
	b.shows(t, time.Minute, "Nothing was deployed")
	b.press(t, "#plan-force")
	b.apply(t, "This undoes rollbacks and changes by hand")
	b.shows(t, deploymentTime, "Back to the stack", "Fix the build", "Deployed")
	g.wantServed(t, "staging", "v2 hello")
}

// browseAsOthers opens the page of staging's failed build as a viewer, and as an operator of another stack.
func browseAsOthers(t *testing.T, g *gitUI, page string) {
	t.Helper()
	log := fmt.Sprintf("fetch(%q).then((r) => r.text())", strings.Replace(page, "deployment?", "deploymentlog?", 1))
	if text := g.b.await(t, log); !strings.Contains(text, "no such package") {
		t.Errorf("the operator gets %q", text)
	}
	for user, want := range map[string]string{
		"vera --role viewer --stack staging": "The build failed", "otto --role operator --stack blog": "has no such deployment",
	} {
		b := g.signIn(t, user)
		b.open(t, page, want)
		b.inspect(t, "deployment-as-"+user[:4], smallAndLarge[1])
		if text := js[string](t, b, "document.body.innerHTML") + b.await(t, log); strings.Contains(text, "no such package") {
			t.Errorf("%s reads the error or the log", user)
		}
	}
}
