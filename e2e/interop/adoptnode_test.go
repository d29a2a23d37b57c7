package interop

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// paste runs the commands that a text advises for a program, in their order, and returns how many there were.
func paste(text, program string, run func(args ...string)) int {
	commands := regexp.MustCompile("run `"+program+" ([^`]+)`").FindAllStringSubmatch(text, -1)
	for _, command := range commands {
		run(strings.Fields(command[1])...)
	}
	return len(commands)
}

// lineWith returns the first line of a text that contains another, with its spaces normalized.
func lineWith(t *testing.T, text, part string) string {
	t.Helper()
	for line := range strings.Lines(text) {
		line = strings.Join(strings.Fields(line), " ")
		if strings.Contains(line, part) {
			return line
		}
	}
	t.Fatalf("no %q in:\n%s", part, text)
	return ""
}

// TestAdoptedNode takes imported services to another node as the plan of a drain advises, and then loses that node.
func TestAdoptedNode(t *testing.T) {
	h := newComposeHost(t, 1)
	skep := func(args ...string) {
		t.Helper()
		if out, err := h.s.TrySkep(t, 3*time.Minute, "m1", args...); err != nil {
			t.Fatalf("skep %s: %v\n%s", args, err, out)
		}
	}
	refused := func(command string) string {
		t.Helper()
		out, err := h.s.Skep(t, "m1", strings.Fields(command)...)
		if err == nil {
			t.Fatalf("skep %s succeeds:\n%s", command, out)
		}
		return out + err.Error()
	}
	wantOn := func(node string) {
		t.Helper()
		wantTexts(t, h.deploy(t, "shop", "--wait", "--resolve-image", "never"), "unchanged service shop_app", "unchanged service shop_files")
		for _, service := range []string{"shop_app", "shop_files"} {
			got := h.s.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.Placement.Constraints}}", service)
			on := h.s.WantRunning(t, "m1", service, 1, time.Minute)[0].Node
			if on != node || got != "[node.id=="+h.s.NodeID(t, "m1", node)+"]" {
				t.Fatalf("%s runs on %s with %s, want %s", service, on, got, node)
			}
		}
		wantTexts(t, execTask(t, h.s, node, "shop_app", "cat /data/table"), "orders")
	}
	h.write(t, "shop/app.conf", "setting")
	h.write(t, "shop/uploads/photo", "photo")
	h.write(t, "shop/compose.yaml", `
x-s: &s {image: `+testimage.V1+`, command: [serve], restart: unless-stopped}
services:
  app: {<<: *s, volumes: ["app:/data", "./app.conf:/app.conf:ro"], deploy: {labels: {skep.backup: "0 3 * * *"}}}
  files: {<<: *s, volumes: ["./uploads:/data"]}
volumes: {app: }
`)
	h.compose(t, "shop", "up", "--detach")
	h.s.Docker(t, "d1", "exec", "shop-app-1", "sh", "-c", "echo orders >/data/table")
	skep("volume", "target", "add", "nas", t.TempDir(), "-o", filepath.Join(t.TempDir(), "key"))
	h.importing(t, "--project shop --stop-source --start")

	wantTexts(t, refused("volume move shop_app"), "which the import has added", "app.conf", "`skep pin shop_app w1`")
	wantTexts(t, refused("pin shop_files w1"), "has not stopped", "`skep explain shop_files`")
	explained, _ := h.s.Skep(t, "m1", "explain", "shop_files")
	wantTexts(t, strings.Join(strings.Fields(explained), " "), "which the import has added")
	plan := refused("drain m1")
	for service, steps := range map[string]int{"shop_app": 4, "shop_files": 3} {
		if n := paste(lineWith(t, plan, "service "+service+" is kept"), "skep", skep); n != steps {
			t.Fatalf("the plan has %d commands for %s, want %d", n, service, steps)
		}
	}
	skep("drain", "m1")
	skep("drain", "m1", "--undo")
	wantOn("w1")

	skep("volume", "backup", "shop_app")
	h.s.Dev(t, "kill", "w1", "--containers")
	h.s.WantProblem(t, "m1", time.Minute, "service shop_files is kept on node w1", "`skep nodes rm w1`")
	wantTexts(t, refused("volume restore shop_app"), "That node is down", "`skep nodes rm w1`")
	skep("nodes", "rm", "w1", "--yes")
	h.s.WantProblem(t, "m1", time.Minute, "put your own copy of", "run `skep pin shop_files m1`")
	h.deploy(t, "shop", "--detach", "--resolve-image", "never")
	uploads := filepath.Join(h.dir, "shop/uploads")
	if err := os.Rename(uploads, uploads+".saved"); err != nil {
		t.Fatal(err)
	}
	wantTexts(t, refused("pin shop_files m1"), "node m1 lacks "+uploads)
	if err := os.Rename(uploads+".saved", uploads); err != nil {
		t.Fatal(err)
	}
	h.s.WantRunning(t, "m1", "shop_files", 0, time.Second)
	skep("pin", "shop_files", "m1")
	h.s.WantProblem(t, "m1", time.Minute, "`skep volume restore shop_app --node m1`")
	skep("volume", "restore", "shop_app", "--node", "m1")
	wantOn("m1")
	h.s.WantProblem(t, "m1", time.Minute, "has left its earlier data on node w1", "`skep volume dismiss shop_files`")
	skep("volume", "dismiss", "shop_files")
	h.s.WantProblem(t, "m1", time.Minute)
}

// TestAdoptedNodeIsNotAddedAgain removes the constraint by hand after the loss of its node, as 1.1.0 required.
func TestAdoptedNodeIsNotAddedAgain(t *testing.T) {
	h := newComposeHost(t, 1)
	h.write(t, "proxy/site.conf", "setting")
	h.write(t, "proxy/compose.yaml", "services: {web: {image: "+testimage.V1+", command: [serve], volumes: [./site.conf:/site.conf:ro]}}\n")
	h.compose(t, "proxy", "up", "--detach")
	h.importing(t, "--project proxy --stop-source --start")
	lost := h.s.NodeID(t, "m1", "w1")
	h.s.Dev(t, "kill", "w1", "--containers")
	wantNode(t, h.s, "m1", "w1", "Down", "Active")
	h.s.Docker(t, "m1", "node", "rm", "w1")
	h.s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--label-add", "skep.adopted="+lost,
		"--constraint-rm", "node.id=="+h.s.NodeID(t, "m1", "m1"), "proxy_web")
	h.deploy(t, "proxy", "--wait", "--resolve-image", "never", "--timeout", "1m")
	got := h.s.Docker(t, "m1", "service", "inspect", "-f", "{{json .Spec.TaskTemplate.Placement}}", "proxy_web")
	if strings.Contains(got, lost) {
		t.Errorf("the placement is %s", got)
	}
}

// TestAdoptedDirectoryHasTwoWriters runs `docker compose up` after an import, on a bind mount and a volume that binds a directory.
func TestAdoptedDirectoryHasTwoWriters(t *testing.T) {
	h := newComposeHost(t, 0)
	h.write(t, "shop/data/table", "orders")
	h.write(t, "shop/bound/table", "orders")
	h.write(t, "shop/compose.yaml", `
x-s: &s {image: `+testimage.V1+`, command: [serve], restart: unless-stopped}
services:
  db: {<<: *s, volumes: ["./data:/data"]}
  queue: {<<: *s, volumes: ["bound:/data"]}
volumes: {bound: {driver_opts: {type: none, o: bind, device: `+filepath.Join(h.dir, "shop/bound")+`}}}
`)
	h.compose(t, "shop", "up", "--detach")
	h.importing(t, "--project shop --stop-source --start")
	h.s.WantProblem(t, "m1", time.Minute)
	h.compose(t, "shop", "up", "--detach")
	h.s.WantProblem(t, "m1", time.Minute, "shop_db", "Docker Engine can also write to "+filepath.Join(h.dir, "shop/data"))
	h.s.WantProblem(t, "m1", time.Minute, "shop_queue", "Docker Engine can also write to "+filepath.Join(h.dir, "shop/bound"))
	status, _ := h.s.Skep(t, "m1", "--json", "status")
	paste(status, "docker", func(args ...string) { h.s.Docker(t, "d1", args...) })
	h.s.WantProblem(t, "m1", time.Minute)
}
