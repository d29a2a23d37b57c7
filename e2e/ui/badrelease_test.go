package ui

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// mailer is a further service of gitShop, which fails with a wrong password.
const mailer = `services:
  mailer:
    build: .
    stop_signal: SIGKILL
    entrypoint: [sh, -c, 'test "$$PASSWORD" != wrong && sleep 9999']
    environment: [PASSWORD]
    deploy: {labels: {skep.secret.env: PASSWORD}, update_config: {monitor: 3s}}
`

// hasMain waits until the page has one main button, whose label matches a pattern.
func (p *tab) hasMain(t *testing.T, pattern string) {
	t.Helper()
	harness.Eventually(t, deploymentTime, "the main button is "+pattern, func() error {
		labels := js[string](t, p, "[...document.querySelectorAll('main .primary')].map((b) => b.innerText).join('\\n')")
		if !regexp.MustCompile("^" + pattern + "$").MatchString(labels) {
			return fmt.Errorf("the main buttons are %q in\n%s", labels, js[string](t, p, "document.body.innerText"))
		}
		return nil
	})
}

// TestBadReleases has an operator who has only a browser undo a late crash, a hanging migration and a wrong password.
func TestBadReleases(t *testing.T) {
	harness.SkipUnlessFull(t)
	g := newGitUI(t)
	b, stack := g.b, uiPages+"stack?name=staging"

	t.Log("A commit crashes after its verdict.")
	bad := g.deploy(t, "staging", "Crash late", "start", "until test -e /crash; do sleep 0.2; done; exit 3")
	b.shows(t, deploymentTime, bad, "Deployed")
	page := js[string](t, b, "location.href")
	if href := js[string](t, b, "document.querySelector('#summary a[target]').href"); !strings.Contains(href, "/alice/shop/commit/"+bad[:7]) {
		t.Errorf("the commit links to %s", href)
	}
	g.Sh(t, "skep exec staging_web touch /crash || true")
	b.open(t, stack, "has crashed")
	b.hasMain(t, "Roll back to revision 1")
	b.inspect(t, "stack-unstable", smallAndLarge...)
	b.open(t, page, "Deployed, unstable", "has crashed")
	b.hasMain(t, "Roll back to revision 1")
	b.inspect(t, "deployment-unstable", smallAndLarge...)
	b.press(t, "main .primary")
	b.apply(t, "skep rollback staging 1")
	g.wantServed(t, "staging", "v1 hello")
	b.choose(t, "rollback to revision 1", "Back to the stack", "Deployed")
	b.hasMain(t, "View the stack")

	t.Log("A migration hangs.")
	g.deploy(t, "staging", "Lock a table", "start", "true", "migration", "exec sleep 9999")
	b.hasMain(t, "Cancel deployment")
	g.Sh(t, "for _ in {1..60}; do skep exec staging_migrate true && exit; sleep 1; done; false")
	b.inspect(t, "deployment-hanging", smallAndLarge[1])
	refuseOthers(t, g, "canceldeployment", "stopjob", "pausegit")
	b.press(t, "main .primary")
	b.shows(t, time.Minute, "remove service staging_migrate")
	b.inspect(t, "cancel", smallAndLarge...)
	b.apply(t)
	b.shows(t, deploymentTime, "The deployment was canceled")
	b.hasMain(t, "View the stack")
	b.choose(t, "View the stack", "was canceled")
	if out := g.Sh(t, "skep git ls staging"); strings.Contains(out, "tried again") {
		t.Errorf("the canceled commit is tried again:\n%s", out)
	}

	t.Log("The connection is paused until there is a fix.")
	b.press(t, "#do-pausegit-staging")
	b.apply(t, "skep git pause staging")
	b.shows(t, time.Minute, "Paused")
	b.inspect(t, "stack-paused", smallAndLarge[1])
	b.press(t, "#do-resumegit-staging")
	b.apply(t, "skep git resume staging")
	b.shows(t, time.Minute, "Pause git")
	files := fmt.Sprintf(gitShop, "data")
	fix := g.deploy(t, "staging", "Add a mailer", "migration", "true", "version", "v2", "compose.yaml", strings.Replace(files, "services:\n", mailer, 1))
	b.shows(t, deploymentTime, fix, "Deployed")
	g.wantServed(t, "staging", "v2 hello")

	t.Log("A wrong password is rolled back.")
	b.dialog(t, stack, "#do-variables-staging")
	b.write(t, "plan-variables", "GREETING=(hidden)\nPASSWORD=wrong\nPORT=(hidden)")
	b.apply(t, "change PASSWORD", "Save and apply")
	b.shows(t, deploymentTime, "Rolled back: staging_mailer")
	b.hasMain(t, "Roll PASSWORD back to the previous value")
	b.inspect(t, "deployment-wrong-variable", smallAndLarge...)
	// The job reports its result after the leader has. A plan from between the two is outdated when it is applied.
	harness.Eventually(t, deploymentTime, "the job has reported the failure", func() error {
		return harness.Contains(g.Sh(t, "skep git ls staging"), "applying the variables failed")
	})
	b.press(t, "main .primary")
	b.apply(t, "roll PASSWORD back to its previous value", "Save and apply")
	b.open(t, stack, "Deployments")
	b.hasMain(t, "Deploy")
	harness.Eventually(t, deploymentTime, "the stack has no problem", func() error {
		return harness.Contains(js[string](t, b, "document.getElementById('summary').innerText"), "Healthy")
	})

	t.Log("A commit removes the mailer.")
	g.deploy(t, "staging", "Drop the mailer", "compose.yaml", files)
	b.shows(t, deploymentTime, "but the stack has problems", "no longer in the files")
	refuseOthers(t, g, "removeleft", "dismissleft")
	b.open(t, stack, "no longer in the files")
	b.hasMain(t, "Remove staging_mailer")
	b.inspect(t, "stack-left-service", smallAndLarge...)
	b.press(t, "main .primary")
	b.apply(t, "skep rm --service staging_mailer")
	b.hasMain(t, "Deploy")
}

// refuseOthers posts the forms of some actions on the operator's page, with the plans that the operator has seen, as a
// viewer and as an operator of another stack.
func refuseOthers(t *testing.T, g *gitUI, actions ...string) {
	t.Helper()
	const post = "fetch(%q, {method: 'POST', body: new URLSearchParams(%q)}).then(async (r) => r.status + ' ' + await r.text())"
	id := js[string](t, g.b, "new URLSearchParams(location.search).get('id')")
	for _, user := range []string{"-viewer --role viewer --stack staging", "-other --role operator --stack blog"} {
		other := g.signIn(t, actions[0]+user)
		for _, action := range actions {
			form := "stack=staging&services=staging_mailer&action=" + action + "&id=" + id
			seen := regexp.MustCompile(`(?s)name="seen" value="([^"]*)".*id="plan-apply"`).FindStringSubmatch(
				g.b.await(t, fmt.Sprintf(post, "plan", form)))
			if seen == nil {
				t.Fatalf("the operator cannot apply %s", action)
			}
			if answer := other.await(t, fmt.Sprintf(post, "apply", form+"&seen="+seen[1])); !strings.HasPrefix(answer, "4") {
				t.Errorf("%s%s: %.200s", action, user, answer)
			}
		}
	}
}
