package cli

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// debugStack has a confined task without a shell on a worker.
const debugStack = `
services:
  web:
    image: IMAGE
    entrypoint: [busybox, nc, -ll, -p, "8080", -e, busybox, echo, served]
    user: "1000:1000"
    cap_drop: [ALL]
    read_only: true
    stop_signal: SIGKILL
    configs: [{source: greeting, target: /greeting}]
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
  agent:
    image: IMAGE
    volumes: ["/etc:/host:ro"]
    deploy: {update_config: {monitor: 1s}}
configs:
  greeting: {content: hello}
`

// TestExecImage debugs a task on a worker as the operator of its stack, with an image that only the manager has.
func TestExecImage(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	archive := filepath.Join(t.TempDir(), "busybox.tar")
	if err := testimage.WriteBusybox(t.Context(), archive, "busybox:latest"); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, "m1", "load", "-i", archive)
	p := s.NewProject(t, "shop", debugStack)
	p.Must(t, "", harness.DeployAndWait)
	host := s.NewExternalHost(t)
	shop, blog := s.NewOperator(t, host, "shop"), s.NewOperator(t, host, "blog")
	debug := func(command ...string) []string {
		return append([]string{"exec", "--image", "busybox", "shop_web"}, command...)
	}
	want := func(user *harness.Operator, args []string, code int, texts ...string) {
		t.Helper()
		out, err := user.Skep(args...)
		t.Logf("skep %s\n%s", strings.Join(args, " "), out)
		exit, failed := errors.AsType[*exec.ExitError](err)
		if failed != (code != 0) || failed && exit.ExitCode() != code {
			t.Errorf("want exit code %d, got %v", code, err)
		}
		for _, text := range texts {
			if !strings.Contains(out, text) {
				t.Errorf("the output lacks %q", text)
			}
		}
	}
	wantContainers := func(n int) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, "the number of debug containers", func() error {
			out, err := s.TryDocker(t, 10*time.Second, "w1", "ps", "-aq", "--filter", "name=debug")
			if err != nil || len(strings.Fields(out)) != n {
				return harness.Unexpected(out, err)
			}
			return nil
		})
	}

	want(shop, []string{"exec", "shop_web", "no-shell"}, 127, "skep exec --image busybox shop_web")
	want(shop, debug("ps"), 0, "nc -ll -p 8080")
	want(shop, debug("sh", "-c", "cat /proc/1/root/greeting; nc web 8080; sleep 999 & exit 7"), 7, "hello", "served")
	want(shop, debug("sh", "-c", "id; grep -e CapBnd -e NoNewPrivs -e Seccomp: /proc/self/status; touch /tmp/a /proc/1/root/a"), 1,
		"uid=1000 gid=1000", "CapBnd:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2", "/tmp/a: Read-only", "root/a: Read-only")
	want(shop, debug("missing"), 127, "not found")
	want(blog, debug("ps"), 1, "no service or task shop_web")
	want(shop, []string{"exec", "--image", "busybox", "shop_agent", "ps"}, 1, "admin")
	want(shop, []string{"exec", "--image", "busybox@sha256:" + strings.Repeat("0", 64), "shop_web", "ps"}, 1, "busybox")
	p.Must(t, "piped", "exec -i --image busybox shop_web tr a-z A-Z", "PIPED")
	p.Must(t, strings.Repeat("x", 8<<20), "exec -i --image busybox shop_web wc -c", "8388608")
	session := "stty cols 101 rows 33; " + harness.SkepBinary(t) + " -H unix://" + s.Node(t, "m1").Socket +
		" exec -t -i=false --image busybox shop_web sh -c 'sleep 1; stty size'"
	if out := harness.Run(t, "script", "-qec", session, "/dev/null"); !strings.Contains(out, "33 101") {
		t.Errorf("the size of the terminal: %q", out)
	}
	wantContainers(0)

	for _, interrupt := range []func(client *exec.Cmd){
		func(client *exec.Cmd) { _ = client.Process.Kill() },
		func(*exec.Cmd) { s.Dev(t, "kill", "w1"); s.Dev(t, "start", "w1") },
		func(*exec.Cmd) { s.Dev(t, "kill", "m1"); wantContainers(0); s.Dev(t, "start", "m1") },
	} {
		harness.Eventually(t, 30*time.Second, "the task can be reached", func() error {
			_, err := shop.Skep(debug("true")...)
			return err
		})
		client := shop.Command(t.Context(), "exec", "-i", "--image", "busybox", "shop_web", "sleep", "999")
		client.Stdin = strings.NewReader(strings.Repeat("x", 32<<20)) // unread input must not hide the end of the connection
		if err := client.Start(); err != nil {
			t.Fatal(err)
		}
		wantContainers(1)
		interrupt(client)
		if err := client.Wait(); err == nil {
			t.Error("an interrupted command has succeeded")
		}
		wantContainers(0)
	}
	harness.Eventually(t, 30*time.Second, "no process is left", func() error {
		out, err := shop.Skep(debug("ps")...)
		if err != nil || strings.Contains(out, "sleep 999") {
			return harness.Unexpected(out, err)
		}
		return nil
	})

	key, _, _ := ed25519.GenerateKey(nil)
	der, _ := x509.MarshalPKIXPublicKey(key)
	p.Write(t, "key.pub", string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})))
	p.Must(t, "", "policy set no-root")
	want(shop, []string{"exec", "--user", "0", "--image", "busybox", "shop_web", "id"}, 1, "no-root")
	p.Must(t, "", "trust add docker.io/library/busybox --key key.pub")
	want(shop, debug("ps"), 1, "sign")
	p.Must(t, "", "policy set allowed-registries skep.example")
	want(shop, debug("ps"), 1, "allowed-registries")
	p.Must(t, "", "audit ls shop --since 1h", "shop-operator", "image: busybox:latest@sha256:", "command: ps", "/services/create")
	want(shop, []string{"audit", "ls", "shop", "--tail", "3"}, 0, "/debug")
}
