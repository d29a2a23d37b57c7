package git

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// crashable exits once a file exists.
const crashable = `{image: IMAGE, entrypoint: [sh, -c, "until test -e /crash; do sleep 0.2; done; echo private; exit 3"], stop_signal: SIGKILL,
    environment: {V: "%d"}, deploy: {update_config: {monitor: 1s}, restart_policy: {delay: 1s}}}`

// awaitStatus waits until the status has a text, and returns it.
func (f *forge) awaitStatus(t *testing.T, text string) string {
	t.Helper()
	return f.Sh(t, fmt.Sprintf(`for _ in {1..120}; do s=$(skep status || true); [[ $s != *%q* ]] || break; sleep 0.5; done; echo "$s"; [[ $s == *%[1]q* ]]`, text))
}

func awaitMessage(t *testing.T, messages <-chan string, text string) string {
	t.Helper()
	for timeout := time.After(45 * time.Second); ; { // less than the delay of other problems
		select {
		case message := <-messages:
			if strings.Contains(message, text) {
				return message
			}
		case <-timeout:
			t.Fatalf("no notification has %q", text)
		}
	}
}

// followAdvice runs the first command of a text that has a prefix.
func (f *forge) followAdvice(t *testing.T, text, prefix string) {
	t.Helper()
	match := regexp.MustCompile("`(" + prefix + "[^`]*)`").FindStringSubmatch(text)
	if match == nil {
		t.Fatalf("no `%s` is advised: %s", prefix, text)
	}
	f.Sh(t, match[1])
}

// TestLateCrashAndLeftService pushes a release that crashes after its verdict, and then renames its service twice.
func TestLateCrashAndLeftService(t *testing.T) {
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	push := func(subject, service string, version int) string {
		return f.Push(t, subject, "compose.yaml", fmt.Sprintf("services:\n  "+service+": "+crashable, version))
	}
	push("Start", "web", 1)
	f.Want(t, "skep git add shop "+url+credentials, "deployed")
	messages := f.notifications(t, "shop")

	bad := push("Crash late", "web", 2)
	f.Sh(t, "skep git sync shop; skep exec shop_web touch /crash || true")
	message := awaitMessage(t, messages, "has crashed")
	if !strings.Contains(message, "Likely cause: "+bad+" Crash late") || strings.Contains(message, "private") {
		t.Errorf("the notification is %q", message)
	}
	f.Want(t, "skep deployments shop", "deployed, unstable")
	f.followAdvice(t, message, "skep rollback")
	f.Want(t, "skep exec shop_web env", "V=1")
	f.awaitStatus(t, "Nothing is wrong")

	push("Rename", "jobs", 3)
	f.Sh(t, "skep git sync shop")
	f.followAdvice(t, f.awaitStatus(t, "a commit has removed service shop_web from the files"), "skep git dismiss")
	f.Want(t, "skep status; skep exec shop_web true", "Nothing is wrong")

	push("Rename again", "worker", 4)
	f.Sh(t, "docker service create -q -d --name shop_extra --label com.docker.stack.namespace=shop --replicas 0 --no-resolve-image "+
		testimage.V1+"; skep git sync shop")
	f.awaitStatus(t, "its files do not have service shop_extra")
	f.followAdvice(t, f.awaitStatus(t, "a commit has removed service shop_jobs from the files"), "skep rm --service shop_jobs")
	f.awaitStatus(t, "Nothing is wrong")

	f.Push(t, "Misspell", "compose.yaml", "services: {web: {image: IMAGE, networks: [absent]}}")
	f.WantFailure(t, "skep git sync shop")
	awaitMessage(t, messages, "Cause: ")
}

// TestRouteBehindProxy breaks a page behind a proxy, and then moves the route twice under a stream of requests.
func TestRouteBehindProxy(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	const route = `labels: {skep.https: shop.localhost=80}, `
	service := func(name, keys, labels string) string {
		return fmt.Sprintf("  %s: {image: IMAGE, %s, deploy: {%supdate_config: {monitor: 1s}}}\n", name, keys, labels)
	}
	const works, fails = "command: [site]", "command: [site], environment: {BROKEN: all}"
	proxy := service("proxy", `entrypoint: [sh, -c, "exec busybox nc -ll -p 80 -e busybox nc web 80"], init: true`, route)
	f.Push(t, "Start", "compose.yaml", "services:\n"+proxy+service("web", works, ""))
	f.Want(t, "skep https enable; skep git add shop "+url+credentials, "deployed")
	get := "ip netns exec skep-" + f.Name + "-m1 " +
		`curl -sk --noproxy '*' -m 20 -o /dev/null -w '%{http_code}\n' --resolve shop.localhost:443:127.0.0.1 https://shop.localhost/`

	bad := f.Push(t, "Break the page", "compose.yaml", "services:\n"+proxy+service("web", fails, ""))
	f.Want(t, "skep git sync shop; for _ in {1..30}; do "+get+"; done", "500")
	f.followAdvice(t, f.awaitStatus(t, "Likely cause: "+bad+" Break the page"), "skep rollback")

	withoutLoss := func(command string) {
		t.Helper()
		f.Want(t, "cd "+t.TempDir()+"; for _ in {1..60}; do ["+`[ $(`+get+`) != 200 ]] || break; sleep 0.5; done; `+
			"(until test -e end; do "+get+" || true; done >codes) & "+command+"; sleep 3; touch end; wait; echo codes: $(sort -u codes).", "codes: 200.")
	}
	f.Push(t, "Drop the proxy", "compose.yaml", "services:\n"+service("web", works, route))
	withoutLoss("skep git sync shop; skep rm --service shop_proxy")
	f.Push(t, "Rename", "compose.yaml", "services:\n"+service("site", works, route))
	withoutLoss("skep git add shop --prune " + url + credentials)
	f.Want(t, "skep status; skep https ls", "Nothing is wrong", "shop_site")
}
