package interop

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestInteropImport migrates a stack from a Docker swarm to Skep and back, as docs/operate/from-docker.md describes.
func TestInteropImport(t *testing.T) {
	s := harness.NewSwarm(t, 1, 0)
	addDocker(t, s, "d1")
	d, m := s.Node(t, "d1"), s.Node(t, "m1")
	s.Docker(t, "d1", "load", "-i", harness.Images(t))
	s.Docker(t, "d1", "swarm", "init", "--advertise-addr", d.Addr)
	file := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(file, []byte("hush\x00\n\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	share := t.TempDir()
	label := "com.docker.stack.namespace=shop"
	s.Docker(t, "d1", "secret", "create", "--label", label, "shop_key", file)
	s.Docker(t, "d1", "config", "create", "--label", label, "shop_conf", file)
	s.Docker(t, "d1", "network", "create", "--driver", "overlay", "--subnet", "10.77.0.0/24", "--label", label, "shop_back")
	s.Docker(t, "d1", "node", "update", "--label-add", "disk=ssd", "d1")
	s.CreateService(t, "d1", "shop_db", []string{
		"--detach", "--quiet", "--label", label, "--network", "shop_back", "--secret", "shop_key", "--config", "source=shop_conf,target=/conf",
		"--constraint", "node.hostname==d1", "--constraint", "node.labels.disk==ssd", "--mount", "type=volume,source=shop_data,target=/data",
		"--mount", "type=volume,source=shop_share,target=/share,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=" + share,
		"--mount", "type=volume,target=/cache", "--stop-grace-period", "1s", "--update-monitor", "500ms",
	}, "serve")
	s.CreateService(t, "d1", "shop_web", []string{
		"--detach", "--quiet", "--label", label, "--mode", "global", "--network", "shop_back",
		"--publish", "mode=host,target=80,published=8080", "--stop-grace-period", "1s", "--update-monitor", "500ms",
	}, "serve")
	s.WantRunning(t, "d1", "shop_db", 1, time.Minute)
	execTask(t, s, "d1", "shop_db", `cd /data && echo old > f && ln f hard && ln -s f soft && chown 70:71 . f && chmod 4750 f && `+
		`chmod 0700 . && touch -d '2001-02-03 04:05:06' f`)
	execTask(t, s, "d1", "shop_db", "echo shared > /share/f && echo cached > /cache/f")
	const look = `cd /data && stat -c '%n %a %u:%g %Y %h' . f hard soft | sed '1s/ [0-9]* [0-9]*$//; 4s/ [0-9]* [0-9]*$//' && ` +
		`cat soft && md5sum /run/secrets/shop_key /conf`
	before := execTask(t, s, "d1", "shop_db", look)

	t.Run("PortsOfDocker", func(t *testing.T) {
		dir, err := os.MkdirTemp("/tmp", "s") //nolint:usetesting // a test's own directory has too long a name for sockets
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(dir)
		out, err := harness.Try(t, 20*time.Second, "nsenter", "--net=/run/netns/skep-"+s.Name+"-d1", harness.SkepBinary(t), "up",
			"--data-root", dir+"/data", "--exec-root", dir+"/run", "-H", "unix://"+dir+"/s")
		for _, text := range []string{"belongs to dockerd", "--listen-addr 0.0.0.0:2378 --data-path-port 4790"} {
			if err == nil || !strings.Contains(out, text) {
				t.Errorf("skep up beside a Docker swarm: %v\n%s", err, out)
			}
		}
	})

	skep := func(args ...string) string {
		t.Helper()
		return harness.Run(t, harness.SkepBinary(t),
			append([]string{"-H", "unix://" + m.Socket, "import", "unix://" + d.Socket, "--yes"}, args...)...)
	}
	// Docker keeps working meanwhile.
	wantTexts(t, skep(), "created secret shop_key", "copied the bulk of volume shop_data", "the files at /cache in container shop_db.1")
	if out := s.Docker(t, "m1", "volume", "ls", "--quiet"); strings.Contains(out, "shop_data") {
		t.Error("the copy of a volume in use is visible")
	}
	if out := s.Docker(t, "m1", "service", "ls", "--format", "{{.Name}} {{.Replicas}}"); sortLines(out) != "shop_db 0/0\nshop_web 0/0" {
		t.Errorf("before the migration:\n%s", out)
	}
	if out := skep(); !strings.Contains(out, "volume") || strings.Contains(out, "made") {
		t.Errorf("a third time:\n%s", out)
	}
	if now := execTask(t, s, "d1", "shop_db", look); now != before {
		t.Errorf("Docker has\n%s\nand had\n%s", now, before)
	}

	wantTexts(t, skep("--stop-source", "--start"), "To roll back")
	wantTexts(t, skep("--stop-source", "--start"), "is only awaited", "the files of a task that was stopped")
	if got := execTask(t, s, "m1", "shop_db", look); got != before {
		t.Errorf("Skep has\n%s\nand Docker had\n%s", got, before)
	}
	if got := execTask(t, s, "m1", "shop_db", "echo too >> /share/f && cat /share/f"); got != "shared\ntoo" {
		t.Errorf("the volume that is mounted has %q", got)
	}
	if out := s.Docker(t, "d1", "ps", "--quiet"); out != "" {
		t.Errorf("running on Docker:\n%s", out)
	}
	if out := s.Docker(t, "m1", "stack", "services", "--format", "{{.Name}} {{.Image}}", "shop"); sortLines(out) != "shop_db "+testimage.V1+
		"\nshop_web "+testimage.V1 {
		t.Errorf("the stack has\n%s", out)
	}
	if out := s.Docker(t, "m1", "network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", "shop_back"); out != "10.77.0.0/24" {
		t.Errorf("the network has %s", out)
	}
	harness.Eventually(t, 20*time.Second, "the published port answers", func() error {
		out, err := fetchOn(t, s, "m1", "http://"+m.Addr+":8080/")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})

	skep("--back")
	s.WantRunning(t, "d1", "shop_db", 1, time.Minute)
	s.WantRunning(t, "d1", "shop_web", 1, time.Minute)
	if now := execTask(t, s, "d1", "shop_db", look); now != before {
		t.Errorf("back on Docker:\n%s\nbefore:\n%s", now, before)
	}
	if out := s.Docker(t, "m1", "ps", "--quiet"); out != "" {
		t.Errorf("still running on Skep:\n%s", out)
	}
	out, err := harness.Try(t, 30*time.Second, harness.SkepBinary(t), "-H", "unix://"+m.Socket, "import", "unix://"+d.Socket,
		"--yes", "--stop-source", "--start")
	if err == nil || !strings.Contains(out, "--replace-volumes") || !strings.Contains(out, "nothing was stopped") {
		t.Errorf("a second move would lose what Docker wrote: %v\n%s", err, out)
	}
}

// TestInteropImportTwoHosts migrates a database whose volume is on Docker's worker, goes back, and migrates again.
func TestInteropImportTwoHosts(t *testing.T) {
	s := harness.NewSwarm(t, 1, 1)
	addDocker(t, s, "d1")
	addDocker(t, s, "d2")
	s.Docker(t, "d2", "load", "-i", harness.Images(t)) // the second step must bring the image
	s.Docker(t, "d1", "swarm", "init", "--advertise-addr", s.Node(t, "d1").Addr)
	joinSwarm(t, s, "d2", "d1", "worker")
	s.CreateService(t, "d1", "db", append(on("d2"), "--mount", "source=data,target=/data", "--stop-grace-period", "1s",
		"--update-monitor", "500ms"), "serve")
	s.Docker(t, "d1", "image", "prune", "--all", "--force")
	skep := func(to, from string, args ...string) (string, error) {
		return harness.Try(t, time.Minute, harness.SkepBinary(t), append([]string{
			"-H", "unix://" + s.Node(t, to).Socket, "import", "unix://" + s.Node(t, from).Socket, "--yes", "--node", "d2=w1",
		}, args...)...)
	}
	must := func(to, from, want string, args ...string) {
		t.Helper()
		if out, err := skep(to, from, args...); err != nil || !strings.Contains(out, want) {
			t.Fatalf("skep import %s: %v, want %q\n%s", args, err, want, out)
		}
	}
	for _, value := range []string{"first", "second"} {
		s.WantRunning(t, "d1", "db", 1, time.Minute)
		execTask(t, s, "d2", "db", "echo "+value+" >/data/f")
		must("m1", "d1", "`skep import` on d2", "--stop-source")
		if out, err := skep("m1", "d1", "--start"); err == nil || !strings.Contains(out, "volume data has not been copied from d2") {
			t.Fatalf("the %s start without the volume: %v\n%s", value, err, out)
		}
		if value == "first" {
			must("w1", "d2", "as a trial", "--live")
		} else {
			must("w1", "d2", "--replace-volumes deletes that data")
		}
		if out, err := skep("m1", "d1", "--start"); err == nil {
			t.Fatalf("the %s start on a trial copy or an old one:\n%s", value, out)
		}
		must("w1", "d2", "copied volume data", "--replace-volumes="+strconv.FormatBool(value == "second"))
		must("m1", "d1", "started service db", "--start")
		if got := execTask(t, s, "w1", "db", "cat /data/f"); got != value {
			t.Errorf("Skep has %q, want %q", got, value)
		}
		s.WantProblem(t, "m1", time.Minute)
		must("m1", "d1", "starting service db on Docker again", "--back")
	}
}

// TestInteropImportTrial runs a trial and then the cutover, with a Docker Engine that is reached as on another host.
func TestInteropImportTrial(t *testing.T) {
	s := harness.NewSwarm(t, 1, 0)
	addDocker(t, s, "d1")
	d, m := s.Node(t, "d1"), s.Node(t, "m1")
	s.Docker(t, "d1", "load", "-i", harness.Images(t))
	s.Docker(t, "d1", "swarm", "init", "--advertise-addr", d.Addr)
	s.CreateService(t, "d1", "db", strings.Fields("--mount source=data,target=/data --stop-grace-period 1s --update-monitor 500ms"), "serve")
	s.WantRunning(t, "d1", "db", 1, time.Minute)
	execTask(t, s, "d1", "db", "echo first >/data/f && chown 70:71 /data && chmod 0750 /data")
	command := []string{"-H", "unix://" + m.Socket, "import", "tcp://" + forward(t, d.Socket), "--yes", "--start"}
	skep := func(args ...string) (string, error) {
		return harness.Try(t, time.Minute, harness.SkepBinary(t), append(command, args...)...)
	}

	out, err := skep("--live")
	if err != nil {
		t.Fatalf("the trial: %v\n%s", err, out)
	}
	out, _ = s.Skep(t, "m1", "volume", "ls")
	wantTexts(t, out, "data on m1 is a trial copy")
	execTask(t, s, "d1", "db", "echo second >/data/f")
	out, err = skep("--stop-source")
	if err == nil {
		t.Fatalf("the cutover accepts the trial:\n%s", out)
	}
	wantTexts(t, out, "trial copy", "--replace-volumes")
	out, err = skep("--stop-source", "--replace-volumes")
	if err != nil {
		t.Fatalf("the cutover: %v\n%s", err, out)
	}
	if got := execTask(t, s, "m1", "db", "cat /data/f && stat -c '%a %u:%g' /data"); got != "second\n750 70:71" {
		t.Errorf("Skep has %q", got)
	}
	s.WantProblem(t, "m1", time.Minute)

	t.Run("DockerWritesToBindMount", func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(file, []byte("services: {app: {image: "+testimage.V1+", volumes: ['"+dir+":/data']}}"), 0o600); err != nil {
			t.Fatal(err)
		}
		warns := func() bool {
			out := harness.Run(t, "sh", "-c", `"$@" 2>&1`, "sh", harness.SkepBinary(t), "-H", "unix://"+m.Socket,
				"deploy", "--plan", "--resolve-image", "never", "--name", "app", file)
			wantTexts(t, out, "app_app")
			return strings.Contains(out, "mounts "+dir+", which a running container of Docker Engine on m1")
		}
		s.Docker(t, "d1", "run", "--detach", "--name", "old", "--network", "none", "--volume", dir+":/data", testimage.V1, "serve")
		if !warns() {
			t.Error("there is no warning")
		}
		s.Docker(t, "d1", "rm", "--force", "old")
		if warns() {
			t.Error("the warning stays without the container")
		}
	})
}

func wantTexts(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("the output lacks %q:\n%s", text, out)
		}
	}
}

// forward returns a loopback address that leads to the socket of an engine of the test.
func forward(t *testing.T, socket string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	pipe := func(to, from net.Conn) {
		io.Copy(to, from)
		to.Close()
	}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			engine, err := net.Dial("unix", socket)
			if err != nil {
				client.Close()
				continue
			}
			go pipe(engine, client)
			go pipe(client, engine)
		}
	}()
	return l.Addr().String()
}
