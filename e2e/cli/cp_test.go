package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const copyStack = `
services:
  web:
    image: IMAGE
    entrypoint: [sh, -c, "chown 70:70 /srv/uploads; ln -sfn /etc /srv/uploads/out; exec sleep 9999"]
    stop_signal: SIGKILL
    volumes: ["uploads:/srv/uploads"]
    deploy: {placement: {constraints: [node.role==worker]}, update_config: {monitor: 1s}}
volumes: {uploads: {}}
`

// TestCopy copies files between an operator's computer and a service on a worker.
func TestCopy(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	p := s.NewProject(t, "shop", copyStack)
	p.Must(t, "", harness.DeployAndWait)
	host := s.NewExternalHost(t)
	shop, blog := s.NewOperator(t, host, "shop"), s.NewOperator(t, host, "blog")
	local := func(name string) string { return p.Dir + "/" + name }
	harness.Run(t, "sh", "-ec", `cd "$1"; mkdir -p photos/2026; echo cat >'photos/2026/a ü.png'; echo note >note`, "sh", p.Dir)
	copyFiles := func(from, to, want string) {
		t.Helper()
		if out, err := shop.Skep("cp", from, to); err != nil || !strings.Contains(out, want) {
			t.Fatalf("skep cp %s %s: %v", from, to, harness.Unexpected(out, err))
		}
	}
	wantFile := func(name, want string) {
		t.Helper()
		if got, err := os.ReadFile(filepath.Clean(local(name))); err != nil || string(got) != want {
			t.Errorf("%s has %q: %v", name, got, err)
		}
	}
	wantRefusal := func(user *harness.Operator, from, to, want string) {
		t.Helper()
		if out, err := user.Skep("cp", from, to); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("skep cp %s %s, want %q: %v", from, to, want, harness.Unexpected(out, err))
		}
	}

	copyFiles(local("photos/."), "shop_web:/srv/uploads", "to volume shop_uploads on node w1")
	p.Must(t, "", "exec shop_web busybox stat -c %u:%g /srv/uploads/2026 /srv/uploads", "70:70\n70:70")
	copyFiles(local("note"), "shop_web:/tmp/renamed", "to task")
	copyFiles("shop_web.1:/tmp/renamed", local("back"), "from task")
	wantFile("back", "note\n")

	p.Must(t, "", "scale shop_web=0")
	copyFiles(local("note"), "shop_uploads:2026/note", "to volume")
	copyFiles("shop_web:/srv/uploads", p.Dir, "from volume")
	wantFile("uploads/2026/a ü.png", "cat\n")
	copyFiles("shop_uploads:/", local("all"), "from volume")
	wantFile("all/2026/note", "note\n")
	if _, err := p.Skep(t, "not an archive", "cp", "-", "shop_uploads:/"); err == nil {
		t.Error("a text was unpacked")
	}
	harness.Run(t, "sh", "-ec", `cd "$1"; head -c 100000 /dev/zero >note; tar -c note | head -c 50000 >cut.tar`, "sh", p.Dir)
	cut, _ := os.ReadFile(local("cut.tar"))
	if _, err := p.Skep(t, string(cut), "cp", "-", "shop_uploads:/2026"); err == nil {
		t.Error("half an archive was unpacked")
	}
	copyFiles("shop_uploads:/2026/note", local("kept"), "from volume")
	wantFile("kept", "note\n")
	p.Must(t, "", "audit ls", "shop-operator", "path /2026/note on node w1")

	wantRefusal(shop, "shop_uploads:/out/passwd", p.Dir, "a symbolic link leads /out/passwd out of volume shop_uploads")
	wantRefusal(shop, local("note"), "shop_uploads:/out", "a symbolic link")
	wantRefusal(shop, "shop_uploads:/../../../../etc/passwd", p.Dir, "has no file")
	wantRefusal(shop, local("note"), "shop_uploads:/a/b", "has no directory /a")
	wantRefusal(shop, "shop_web:/tmp/renamed", p.Dir, "no task of shop_web runs")
	wantRefusal(shop, "shop_none:/", p.Dir, "no service or volume is named shop_none")
	wantRefusal(blog, "shop_uploads:/", p.Dir, "outside your scope")
	for _, other := range []struct{ name, flag, want string }{
		{"backup", "--env=A=b", "a service outside your scope mounts"},
		{"shop_tool", "--mount=type=bind,src=/etc,dst=/host", "needs the role admin"},
	} {
		s.Docker(t, "m1", "service", "create", "--detach", "--no-resolve-image", "--name", other.name, "--replicas", "0", other.flag,
			"--mount", "src=shop_uploads,dst=/in", testimage.V1)
		wantRefusal(shop, "shop_uploads:/", p.Dir, other.want)
		s.Docker(t, "m1", "service", "rm", other.name)
	}
}
