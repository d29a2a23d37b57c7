package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// Project is a directory with a compose file, which is deployed through the manager m1.
type Project struct {
	*Swarm

	name, Dir string
}

// NewProject writes a compose file, replacing IMAGE with the test image. The stack is removed after the test.
func (s *Swarm) NewProject(t *testing.T, name, compose string) *Project {
	t.Helper()
	p := &Project{Swarm: s, name: name, Dir: t.TempDir()}
	p.Write(t, "compose.yaml", strings.ReplaceAll(compose, "IMAGE", testimage.V1))
	t.Cleanup(func() { // the test's context has ended
		_ = exec.Command(SkepBinary(t), "-H", "unix://"+s.Node(t, "m1").Socket, "rm", "--detach", name).Run()
	})
	return p
}

// Write writes a file to the project directory.
func (p *Project) Write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(p.Dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Skep runs a command in the project's directory, and returns all that it printed.
func (p *Project) Skep(t *testing.T, stdin string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), SkepBinary(t), append([]string{"-H", "unix://" + p.Node(t, "m1").Socket}, args...)...)
	cmd.Dir, cmd.Stdin, cmd.Env = p.Dir, strings.NewReader(stdin), append(os.Environ(), "DOCKER_CONFIG="+p.Dir, "COMPOSE_PROJECT_NAME="+p.name)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// Must runs a skep command, and checks that it succeeds and prints all the wanted texts.
func (p *Project) Must(t *testing.T, stdin, command string, want ...string) {
	t.Helper()
	out, err := p.Skep(t, stdin, strings.Fields(command)...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", command, err, out)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Errorf("skep %s does not print %q:\n%s", command, text, out)
		}
	}
}

// DeployAndWait is the skep command that deploys a project without contacting a registry.
const DeployAndWait = "deploy --resolve-image never --wait"

// WantFiles waits until files in the only task of a service have the wanted content.
func (p *Project) WantFiles(t *testing.T, service, want string, files ...string) {
	t.Helper()
	Eventually(t, time.Minute, service+" has "+want, func() error {
		out, err := p.Skep(t, "", append([]string{"exec", p.name + "_" + service, "cat"}, files...)...)
		if err != nil || out != want {
			return Unexpected(out, err)
		}
		return nil
	})
}

// TaskID waits until a service of the project has one running task, and returns its ID.
func (p *Project) TaskID(t *testing.T, service string) string {
	t.Helper()
	return p.WantRunning(t, "m1", p.name+"_"+service, 1, time.Minute)[0].ID
}
