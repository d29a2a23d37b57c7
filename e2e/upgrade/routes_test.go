package upgrade

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/skep-dev/skep/e2e/harness"
)

// level12Commit is the last version whose router has neither guards for paths nor a record of responses.
const level12Commit = "e2eaa9a5"

// TestUpgradeToRoutes upgrades a swarm that routes behind a trusted proxy. Its settings keep their meaning, a failing
// route is only reported, and an old router guards all paths of a service that guards one.
func TestUpgradeToRoutes(t *testing.T) {
	harness.SkipUnlessFull(t)
	old := harness.ProgramAt(t, level12Commit)
	u := newUpgrade(t, old, 3, 1)
	u.LoadImages(t)
	lan := u.NewExternalHost(t)
	roots := u.EnableHTTPS(t, "m1", "--trusted-proxy", lan.Addr.String())
	u.wantSkep("m1", "notify add ops http://127.0.0.1:9/hook --format slack")
	hash, _ := bcrypt.GenerateFromPassword([]byte("pw"), bcrypt.MinCost)
	u.Pipe(t, "m1", "ann:"+string(hash), "secret", "create", "users", "-")
	u.Docker(t, "m1", "network", "create", "-d", "overlay", "web")
	u.CreateService(t, "m1", "web", strings.Fields("--quiet --network web --label skep.https=shop.test --update-failure-action rollback"), "site")
	for _, team := range []string{"shop", "blog"} { // which compete for a port
		u.wantSkep("m1", "team add "+team+" --tasks 5")
		u.CreateService(t, "m1", team+"_a", strings.Fields("--detach --constraint node.hostname==w1 -p mode=host,published=7000,target=80"), "pause")
	}
	get := func(node, path string) string {
		client := &http.Client{Timeout: 15 * time.Second, Transport: harness.RouterTransport(lan.NetNS, roots, func() string { return u.Node(t, node).Addr })}
		defer client.CloseIdleConnections()
		q, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.test"+path, nil)
		q.Header.Set("X-Forwarded-For", "192.0.2.1, 192.0.2.2")
		resp, err := client.Do(q)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return resp.Status + " " + string(body)
	}
	want := func(node, path, text string) {
		t.Helper()
		harness.Eventually(t, time.Minute, path+" at "+node, func() error { return harness.Contains(get(node, path), text) })
	}
	want("m1", "/", "192.0.2.1, 192.0.2.2, ")
	guard := strings.Fields("service update --detach --label-add skep.https.users=users --label-add skep.https.users.paths=/admin web")
	for i, node := range u.ByRole("manager") {
		if u.upgradeNode(node); i == 0 {
			u.lead(node)
			u.WantRefused(t, node, "upgrade", guard...)
		}
	}
	want("m1", "/", "192.0.2.1, 192.0.2.2, ")
	u.wantSkep("m1", "https enable", "all", "report")
	u.wantSkep("m1", "https rotate-account", "a new key")
	u.wantSkep("m1", "notify ls", "ops", "slack")
	u.WantProblem(t, "m1", time.Minute, "another team or stack has port 7000/tcp")
	u.wantSkep("m1", "team set blog --services 1")
	u.wantSkep("m1", "team show blog", "tasks 1/5", "services 1/1")
	u.Docker(t, "m1", "service", "rm", "blog_a")
	u.Docker(t, "m1", guard...)
	want("m1", "/admin", "401")
	want("m1", "/", "200")
	want("w1", "/", "401")
	u.upgradeNode("w1")
	want("w1", "/", "200")

	u.Docker(t, "m1", "service", "update", "--detach", "--env-add", "BROKEN=1", "web")
	harness.Eventually(t, time.Minute, "the update completes", func() error {
		get("w1", "/")
		get("w1", "/")
		return harness.Contains(u.Docker(t, "m1", "service", "inspect", "--format", "{{.UpdateStatus.Message}}", "web"), "update completed")
	})
	for range 10 {
		get("w1", "/")
	}
	u.WantProblem(t, "m1", time.Minute, "https://shop.test mostly fails")
}
