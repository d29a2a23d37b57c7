package upgrade

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// servers is a swarm of sandboxes on which the package of the previous release is installed. It has the managers m1 to
// m3, and the workers w1 and w2.
type servers struct {
	*swarm

	// shells run commands on the servers, by name.
	shells map[string]harness.Shell
	// laptop has this version, and reaches the servers over SSH.
	laptop harness.Shell
	// lan is the router of the servers.
	lan *harness.ExternalHost
	// release is the directory with the package of this version.
	release string
}

func newServers(t *testing.T, release, oldPackage string) *servers {
	t.Helper()
	site := harness.NewSite(t, harness.PublicNetwork)
	s := &servers{
		swarm:   &swarm{Swarm: new(harness.Swarm), old: harness.ProgramAt(t, harness.PreviousRelease)},
		shells:  map[string]harness.Shell{},
		laptop:  append(site.Laptop(t), "env", "SKEP_HOST=ssh://root@m1,ssh://root@m2,ssh://root@m3"),
		lan:     &harness.ExternalHost{Addr: netip.MustParseAddr("203.0.113.1"), NetNS: "/run/netns/" + site.Name},
		release: release,
	}
	for i, name := range []string{"m1", "m2", "m3", "w1", "w2"} {
		shell, root := site.NamedServer(t, name, i+1, harness.Droplet+"\ndpkg --install "+oldPackage)
		node := harness.Node{Name: name, Role: "worker", Addr: fmt.Sprint("203.0.113.", 11+i), Socket: root + "/run/skep/skep.sock"}
		if name[0] == 'm' {
			node.Role = "manager"
		}
		s.shells[name] = shell
		s.Nodes = append(s.Nodes, node)
		s.laptop.Run(t, "echo "+node.Addr+" "+name+" >>/etc/hosts")
		t.Cleanup(func() { logIfFailed(t, name, root+"/var/lib/skep/skep.log") })
	}
	s.shells["m1"].Run(t, "skep up")
	for _, n := range s.Nodes[1:] {
		token := s.Docker(t, "m1", "swarm", "join-token", "--quiet", n.Role)
		s.shells[n.Name].Run(t, "skep up --join "+token+" 10.114.0.11")
	}
	s.WantManagers(t, 3, s.ByRole("manager"))
	s.LoadImages(t)
	return s
}

func logIfFailed(t *testing.T, node, file string) {
	if !t.Failed() {
		return
	}
	data, err := os.ReadFile(file)
	if err != nil {
		t.Log(err)
	}
	lines := strings.Split(string(data), "\n")
	t.Logf("--- %s\n%s", node, strings.Join(lines[max(0, len(lines)-60):], "\n"))
}

// upgradeCommand returns the command with which the laptop upgrades some servers.
func (s *servers) upgradeCommand(nodes ...string) string {
	return "skep nodes upgrade --yes --from " + s.release + " ssh://root@" + strings.Join(nodes, " ssh://root@")
}

// oldNodes returns the nodes that a manager lists with the previous version.
func (s *servers) oldNodes(t *testing.T, manager string) ([]string, error) {
	t.Helper()
	out, err := s.Skep(t, manager, "nodes")
	var old []string
	for _, n := range s.Nodes {
		for line := range strings.Lines(out) {
			if strings.Contains(line, n.Name+" ") && strings.Contains(line, " "+harness.PreviousVersion) {
				old = append(old, n.Name)
			}
		}
	}
	return old, err
}

// applicationContainers describes the running containers of all nodes, so that any restart changes the result. It omits
// the jobs of git stacks, which run Skep's own program.
func (s *servers) applicationContainers(t *testing.T) []string {
	t.Helper()
	var list []string
	for _, n := range s.Nodes {
		ids := strings.Fields(s.Docker(t, n.Name, "ps", "--quiet"))
		inspect := []string{"inspect", "--format", "{{.Name}} {{.State.Pid}} {{.State.StartedAt}}"}
		for line := range strings.SplitSeq(s.Docker(t, n.Name, slices.Concat(inspect, ids)...), "\n") {
			if !strings.HasPrefix(line, "/skep-git_") {
				list = append(list, n.Name+" "+line)
			}
		}
	}
	slices.Sort(list)
	return list
}

// newProject returns a directory for the files of a stack, whose scripts use the manager m1.
func (s *servers) newProject(t *testing.T) *harness.Forge {
	t.Helper()
	return harness.NewForge(t, &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}, s.lan)
}

// wantHealthy waits until a client's status finds no problem.
func (s *servers) wantHealthy(t *testing.T, client string) {
	t.Helper()
	harness.Eventually(t, 2*time.Minute, "status finds no problem", func() error {
		out, err := harness.Try(t, time.Minute, client, "-H", "unix://"+s.Node(t, "m1").Socket, "status", "--check")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}
