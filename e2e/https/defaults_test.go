package https

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// plainStack has no setting of Skep but its route.
const plainStack = `
services:
  web:
    image: %s
    command: [%s]
    environment: {GREETING: %s}
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/"], interval: 30s}
    deploy: {labels: {skep.https: shop.test=80}}
`

// TestDefaultRelease releases a service with one replica and the default settings, under requests.
func TestDefaultRelease(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	w := wiki{Project: s.NewProject(t, "shop", ""), lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1")}
	operator := s.NewOperator(t, w.lan, "shop")
	release := func(image, command, greeting string) (string, error) {
		w.Write(t, "compose.yaml", fmt.Sprintf(plainStack, image, command, greeting))
		args := append(strings.Fields(harness.DeployAndWait), "--name", "shop", filepath.Join(w.Dir, "compose.yaml"))
		out, err := operator.Command(t.Context(), args...).CombinedOutput()
		return string(out), err
	}
	wantOverlap := func(want bool, out string, err error) {
		t.Helper()
		if says := strings.Contains(out, "two copies overlap") && strings.Contains(out, "`order: stop-first`"); err != nil || says != want {
			t.Fatalf("%v; the overlap must be named: %t\n%s", err, want, out)
		}
	}
	w.Must(t, "", "https grant shop.test --stack shop")
	out, err := release(testimage.V1, "serve", "one")
	wantOverlap(false, out, err)
	w.want(t, "w1", "https://shop.test/", "200")
	stop := w.visit(t, "https://shop.test/")

	t.Log("a start that takes longer than the router holds requests")
	began := time.Now()
	out, err = release(testimage.V1, `serve, ":80", 12s`, "two")
	if wantOverlap(true, out, err); time.Since(began) > 29*time.Second {
		t.Errorf("the release took %s, as if it had waited for the interval of the health check", time.Since(began))
	}

	t.Log("a crash at the start, and the rollback")
	out, err = release(testimage.V1, "exit, '1'", "three")
	if err == nil || strings.Contains(out, "two copies overlap") {
		t.Fatalf("the release must fail, without the note of a first overlap: %v\n%s", err, out)
	}
	w.Must(t, "", "rollback shop")
	if failed := stop(); len(failed) > 0 {
		t.Errorf("requests failed: %v", failed)
	}

	t.Log("an image with a VOLUME")
	const withVolume = "skep.test/app:volume"
	for _, node := range []string{"m1", "w1"} {
		id := strings.TrimSpace(s.Docker(t, node, "create", testimage.V1))
		s.Docker(t, node, "commit", "--change", "VOLUME /data", id, withVolume)
	}
	old := w.TaskID(t, "web")
	out, err = release(withVolume, "serve", "four")
	if err != nil || !strings.Contains(out, "its route is down until the new task is ready") {
		t.Fatalf("%v\n%s", err, out)
	}
	if replaced := s.Docker(t, "m1", "inspect", "--format", `{{index .Labels "skep.replaces"}}`, w.TaskID(t, "web")); !strings.HasPrefix(replaced, old) {
		t.Errorf("the new task has not waited for %s to stop, but for %q", old, replaced)
	}
}

// visit requests a URL at w1 ten times a second. The returned function stops that, and describes the failures.
func (w wiki) visit(t *testing.T, url string) (stop func() []string) {
	t.Helper()
	addr := w.Node(t, "w1").Addr
	client := &http.Client{Transport: harness.RouterTransport(w.lan.NetNS, w.roots, func() string { return addr })}
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	var failed []string
	group.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			q, _ := http.NewRequestWithContext(t.Context(), http.MethodHead, url, nil)
			response, err := client.Do(q)
			if err != nil {
				failed = append(failed, err.Error())
			} else if response.Body.Close(); response.StatusCode != http.StatusOK {
				failed = append(failed, response.Status)
			}
		}
	})
	return func() []string { cancel(); group.Wait(); client.CloseIdleConnections(); return failed }
}
