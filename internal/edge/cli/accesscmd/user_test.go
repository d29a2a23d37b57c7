package accesscmd_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// TestUserFile checks that the docker client can import the file that `skep user add` writes.
func TestUserFile(t *testing.T) {
	_, host := fakeswarm.Start(t)
	file := filepath.Join(t.TempDir(), "alice.dockercontext")
	out, err := clitest.RunWithInput(t, "", host, "user", "add", "alice", "--role", "operator", "--stack", "shop,blog",
		"--days", "30", "--manager", "m1", "--manager", "m2", "-o", file)
	until := time.Now().Add(30 * 24 * time.Hour).Local().Format(time.DateOnly)
	if err != nil || !strings.Contains(out, "User alice is operator of the stacks shop, blog, until "+until) {
		t.Fatalf("%s, %v", out, err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if out, err := clitest.RunWithInput(t, "", host, "user", "renew", "alice", "-o", file); err == nil ||
		!strings.Contains(err.Error(), "exists: remove it, or name another file with -o") {
		t.Errorf("over a file: %s, %v", out, err)
	}
	docker, err := exec.LookPath("docker")
	if err != nil {
		t.Skip("the docker client is not installed")
	}
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), docker, "--config", dir, "context", "import", "swarm", file).CombinedOutput(); err != nil {
		t.Fatalf("%s, %v", out, err)
	}
	imported := &cmdutil.App{Env: cmdutil.Env{Getenv: func(key string) string {
		return map[string]string{"DOCKER_CONFIG": dir, "DOCKER_CONTEXT": "swarm"}[key]
	}}}
	if hosts := imported.Hosts(); len(hosts) < 2 || hosts[len(hosts)-1] != "tcp://m2:2376" {
		t.Errorf("the context has the managers %q", hosts)
	}
	read := func(name string) []byte {
		t.Helper()
		data, err := os.ReadFile(filepath.Join(dir, "contexts", "tls", cmdutil.ContextID("swarm"), "docker", name))
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	pair, err := tls.X509KeyPair(read("cert.pem"), read("key.pem"))
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(read("ca.pem"))
	ca, err := x509.ParseCertificate(block.Bytes)
	if err != nil || pair.Leaf.Subject.CommonName != "alice" || pair.Leaf.CheckSignatureFrom(ca) != nil {
		t.Errorf("%v by %v, %v", pair.Leaf.Subject, ca, err)
	}
	listed, err := exec.CommandContext(t.Context(), docker, "--config", dir, "context", "ls",
		"--format", "{{.DockerEndpoint}} {{.Description}}").CombinedOutput()
	if err != nil || !strings.Contains(string(listed), "tcp://10.0.0.1:2376 Skep swarm, as user alice (operator of the stacks shop, blog)\n") {
		t.Errorf("%s, %v", listed, err)
	}
}

func TestUserCommands(t *testing.T) {
	_, host := fakeswarm.Start(t)
	for _, c := range []struct{ args, want string }{
		{"user ls", "alice   operator   shop,blog   2099-01-02"},
		{"user ls", "(soon: skep user renew bob)"},
		{"user ls", "(ended: skep user renew carol)"},
		{"user set alice --role viewer", "User alice is viewer of the whole swarm."},
		{"user set alice", "nothing to change"},
		{"user set alice --stack x --whole-swarm", "exclude each other"},
		{"user rm alice bob", "alice\nbob"},
		{"user add dave --json -o -", "standard output cannot have both the file and JSON"},
		{"user ls", "(a link: skep ui link ls)"},
		{"ui link ls", "dan    viewer   all      2099-01-02"},
		{"ui link add eve --manager swarm.example:443 --for 1h", "    https://swarm.example:443/#eve."},
		{"ui link add eve --manager swarm.example:https", "is neither HOST nor HOST:PORT"},
		{"ui link rm dan", "dan"},
		{"ui link rm alice", "alice has no link, but a file or single sign-on: `skep user rm alice`"},
		{"whoami", "You are user alice, operator of the stack shop.\nYour certificate is valid until 2099-01-02."},
	} {
		out, err := clitest.RunWithInput(t, "", host, strings.Fields(c.args)...)
		if err != nil {
			out += err.Error()
		}
		if !strings.Contains(out, c.want) {
			t.Errorf("%s: %s", c.args, out)
		}
	}
}
