package upgrade

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// beforeRouteOptions is the last version whose router has no forward authentication.
const beforeRouteOptions = "4fc62e10"

// TestUpgradeToRouteOptions protects a service while a worker has an older router, which must refuse every client.
func TestUpgradeToRouteOptions(t *testing.T) {
	harness.SkipUnlessFull(t)
	u := newUpgrade(t, harness.ProgramAt(t, beforeRouteOptions), 3, 1)
	u.LoadImages(t)
	lan, roots := u.NewExternalHost(t), u.EnableHTTPS(t, "m1")
	u.Docker(t, "m1", "network", "create", "-d", "overlay", "web")
	u.CreateService(t, "m1", "web", strings.Fields("--detach --network web --label skep.https=shop.test"), "site")
	want := func(node, path, cookie, status string) {
		t.Helper()
		transport := harness.RouterTransport(lan.NetNS, roots, func() string { return u.Node(t, node).Addr })
		transport.DisableKeepAlives = true
		harness.Eventually(t, time.Minute, path+" at "+node, func() error {
			q, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://shop.test"+path, nil)
			q.Header.Set("Cookie", cookie)
			response, err := transport.RoundTrip(q)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			return harness.Contains(response.Status, status)
		})
	}
	want("w1", "/admin", "", "200")
	protect := strings.Fields("service update --detach --label-add skep.https.auth=login.test --label-add skep.https.auth.paths=/admin web")
	for i, node := range u.ByRole("manager") {
		if u.upgradeNode(node); i == 0 {
			u.lead(node)
			u.WantRefused(t, node, "upgrade", protect...)
		}
	}
	u.wantNewestLevel()
	u.CreateService(t, "m1", "login", strings.Fields("--detach --network web --label skep.https=login.test --label skep.https.auth-server=true"), "login")
	u.Docker(t, "m1", protect...)
	want("m1", "/admin", "", "401")
	want("m1", "/admin", "session=anna", "200")
	want("w1", "/admin", "session=anna", "401")
	want("w1", "/", "", "401")
	u.WantProblem(t, "m1", time.Minute, "w1", "too old for forward authentication")
	u.upgradeNode("w1")
	want("w1", "/admin", "session=anna", "200")
	want("w1", "/admin", "", "401")
	u.WantProblem(t, "m1", time.Minute)
}
