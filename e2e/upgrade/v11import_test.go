package upgrade

import (
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const (
	loopbackRegistry = "127.0.0.1:5000"
	importedImage    = loopbackRegistry + "/imported"
)

// oldProject is a Compose project that 1.1.0 has imported to m3 from a real Docker Engine. Its service db has a volume and a
// mounted file, and files has only a directory.
type oldProject struct {
	u     *upgrade
	p     *harness.Project
	tasks []string
}

func newOldProject(t *testing.T, u *upgrade) *oldProject {
	t.Helper()
	if _, err := exec.LookPath("docker-compose"); err != nil {
		t.Skip("no docker-compose: run make full-v11 with micromamba")
	}
	engine := u.AddDocker(t, "d1")
	serveRegistry(t, u)
	s := &oldProject{u: u, p: u.NewProject(t, "shop", `
x-s: &s {image: "`+importedImage+`", command: [serve], restart: unless-stopped}
services:
  db: {<<: *s, volumes: ["db:/data", "./db.conf:/db.conf:ro"], deploy: {labels: {skep.backup: "0 3 * * *"}}}
  files: {<<: *s, volumes: ["./uploads:/data"]}
volumes: {db: }
`)}
	s.p.Write(t, "db.conf", "setting")
	u.Docker(t, "d1", "load", "-i", harness.Images(t))
	s.publish(t, testimage.V1)
	u.Docker(t, "d1", "rmi", importedImage) // so that Compose pulls it
	harness.Run(t, "docker-compose", "-H", "unix://"+engine.Node.Socket, "--project-directory", s.p.Dir, "-p", "shop", "up", "--detach")
	for _, container := range []string{"shop-db-1", "shop-files-1"} {
		u.Docker(t, "d1", "exec", container, "sh", "-c", "printf orders >/data/table")
	}
	old := func(args ...string) {
		t.Helper()
		if out, err := harness.Try(t, 5*time.Minute, u.old, append([]string{"-H", "unix://" + u.Node(t, "m3").Socket}, args...)...); err != nil {
			t.Fatalf("skep %s: %v\n%s", args, err, out)
		}
	}
	old("volume", "target", "add", "nas", t.TempDir(), "-o", filepath.Join(t.TempDir(), "key"))
	old("import", "unix://"+engine.Node.Socket, "--project", "shop", "--stop-source", "--start", "--yes")
	s.tasks = u.runningTasks("shop_db", "shop_files")
	s.publish(t, testimage.V2) // the services must keep the image that they ran
	return s
}

// serveRegistry serves one registry on the loopback of every node.
func serveRegistry(t *testing.T, u *upgrade) {
	t.Helper()
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	for _, n := range u.Nodes {
		server := &httptest.Server{Config: &http.Server{Handler: handler}}
		if err := harness.InNetNS("/run/netns/skep-"+u.Name+"-"+n.Name, func() (err error) {
			server.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", loopbackRegistry)
			return err
		}); err != nil {
			t.Fatal(err)
		}
		server.Start()
		t.Cleanup(server.Close)
	}
}

func (s *oldProject) publish(t *testing.T, image string) {
	t.Helper()
	s.u.Docker(t, "d1", "tag", image, importedImage)
	s.u.Docker(t, "d1", "push", importedImage)
}

// wantSameTasks checks that no task has been replaced, and that a deployment replaces none.
func (s *oldProject) wantSameTasks(t *testing.T) {
	t.Helper()
	s.p.Must(t, "", "deploy --wait")
	if now := s.u.runningTasks("shop_db", "shop_files"); len(now) != 2 || !slices.Equal(now, s.tasks) {
		t.Errorf("the tasks are %s, and were %s", now, s.tasks)
	}
}

func (s *oldProject) mixed(t *testing.T) {
	s.wantSameTasks(t)
	s.u.wantSkepRefused("m1", "volume move shop_db", "which the import has added")
}

// upgraded removes m3.
func (s *oldProject) upgraded(t *testing.T) {
	u := s.u
	s.wantSameTasks(t)
	u.Docker(t, "d1", "start", "shop-files-1")
	u.WantProblem(t, "m1", time.Minute, "shop_files", "Docker Engine can also write to")
	u.Docker(t, "d1", "stop", "shop-files-1")

	s.p.Must(t, "", "volume backup shop_db")
	lost := u.NodeID(t, "m1", "m3")
	u.Docker(t, "m1", "node", "demote", "m3")
	u.WantWorker(t, "m3")
	u.removeNode("m3", "m3")
	u.WantProblem(t, "m1", time.Minute, "no longer in the swarm", "`skep pin shop_files m1`")
	s.p.Must(t, "", "pin shop_files m1")
	s.p.Must(t, "", "volume restore shop_db --node w1 --detach")
	for service, node := range map[string]string{"db": "w1", "files": "m1"} {
		harness.Eventually(t, time.Minute, service+" is kept on "+node, func() error {
			constraints := u.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.Placement.Constraints}}", "shop_"+service)
			return harness.Contains(constraints, "[node.id=="+u.NodeID(t, "m1", node)+"]")
		})
	}
	s.wantOldImage(t)
	s.tasks = u.runningTasks("shop_db", "shop_files")
	s.wantSameTasks(t)
	for _, service := range []string{"shop_db", "shop_files"} {
		constraints := u.Docker(t, "m1", "service", "inspect", "-f", "{{.Spec.TaskTemplate.Placement.Constraints}}", service)
		if strings.Contains(constraints, lost) {
			t.Errorf("after a deployment, %s has the constraints %s", service, constraints)
		}
	}
}

// wantOldImage checks that the services run on their data with the image that Docker ran, which only the registry has now.
func (s *oldProject) wantOldImage(t *testing.T) {
	t.Helper()
	for _, service := range []string{"db", "files"} {
		s.p.WantFiles(t, service, "orders", "/data/table")
		task := s.u.WantRunning(t, "m1", "shop_"+service, 1, time.Minute)[0]
		got := s.u.Docker(t, task.Node, "ps", "--filter", "label=com.docker.swarm.task.id="+task.ID, "--format", `{{.Label "ref"}}`)
		if got != testimage.V1 {
			t.Errorf("%s runs the image %q, want %s", service, got, testimage.V1)
		}
	}
}
