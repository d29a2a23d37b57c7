package security

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

// TestUsers grants two users access with the stock docker client, and revokes it.
func TestUsers(t *testing.T) {
	t.Parallel()
	d := harness.NewDaemon(t)
	port, users := harness.FreePort(t), harness.FreePort(t)
	_, usersPort, err := net.SplitHostPort(users)
	if err != nil {
		t.Fatal(err)
	}
	d.Start(t, "--listen-addr", port, "--advertise-addr", port)
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	dir := t.TempDir()
	skep := func(args ...string) (string, error) {
		t.Helper()
		return harness.Try(t, time.Minute, harness.SkepBinary(t), append([]string{"-H", "unix://" + d.Socket()}, args...)...)
	}
	as := func(context string, args ...string) (string, error) {
		t.Helper()
		return harness.Try(t, time.Minute, "docker", append([]string{"--config", dir, "--context", context}, args...)...)
	}
	want := func(text, out string, err error) {
		t.Helper()
		if (text == "") != (err == nil) || !strings.Contains(out, text) {
			t.Errorf("%s, %v, want %q", out, err, text)
		}
	}
	give := func(context string, args ...string) {
		t.Helper()
		file := filepath.Join(dir, context+".dockercontext")
		out, err := skep(append(append([]string{"user"}, args...), "-o", file)...)
		want("", out, err)
		if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v", info, err)
		}
		out, err = harness.Try(t, time.Minute, "docker", "--config", dir, "context", "import", context, file)
		want("", out, err)
	}
	out, err := skep("user", "ls")
	want("", out, err)
	if !strings.Contains(out, "no users yet") {
		t.Errorf("without users: %q", out)
	}
	give("alice", "add", "alice", "--role", "operator", "--port", usersPort)
	give("vic", "add", "vic")
	out, err = skep("user", "renew", "alice", "-o", filepath.Join(dir, "alice.dockercontext"))
	want("exists: remove it, or name another file with -o", out, err)

	// OpenSSL, which curl and Python use, verifies certificates more strictly than Go.
	out, err = as("vic", "context", "inspect", "--format", "{{.Storage.TLSPath}}/docker {{.Endpoints.docker.Host}}")
	want("", out, err)
	certs, host, _ := strings.Cut(strings.TrimSpace(out), " tcp://")
	out, err = harness.Try(t, time.Minute, "curl", "-fsS", "--noproxy", "*", "--cacert", certs+"/ca.pem", "--cert", certs+"/cert.pem",
		"--key", certs+"/key.pem", "https://"+host+"/skep/v1/whoami")
	if want("", out, err); !strings.Contains(out, "user vic") {
		t.Errorf("curl printed %q", out)
	}

	out, err = as("alice", "service", "create", "--quiet", "--name", "app", testimage.V1)
	want("", out, err)
	out, err = as("vic", "service", "ls", "--format", "{{.Name}}")
	if want("", out, err); strings.TrimSpace(out) != "app" {
		t.Errorf("vic sees %q", out)
	}
	out, err = as("vic", "service", "rm", "app")
	want("user vic has the role viewer, but DELETE /services/{id} needs the role operator", out, err)

	// An auditor reads the settings and the log with the usual commands.
	give("ada", "add", "ada", "--role", "auditor")
	for command, text := range map[string]string{
		"whoami": "auditor", "user ls": "alice", "audit ls --all": "replicas: 1", "policy export --all": "ada", "policy ls": "", "team ls": "",
		"defaults ls": "", "limit ls": "", "registry ls": "", "token ls": "", "trust ls": "", "net policy ls": "",
	} {
		out, err = harness.Try(t, time.Minute, "env",
			append([]string{"SKEP_HOST=", "DOCKER_CONFIG=" + dir, "DOCKER_CONTEXT=ada", harness.SkepBinary(t)}, strings.Fields(command)...)...)
		if err != nil || !strings.Contains(out, text) {
			t.Errorf("skep %s as an auditor: %v, want %q:\n%s", command, err, text, out)
		}
	}
	out, err = as("ada", "service", "ps", "app")
	want("", out, err)
	out, err = as("ada", "service", "logs", "app")
	want("an auditor reads the audit log, settings and services, but no logs", out, err)
	out, err = skep("user", "rm", "ada")
	want("", out, err)

	give("new", "renew", "alice", "--revoke")
	out, err = as("alice", "service", "ls")
	want("this certificate of user alice was withdrawn: ask an admin for a new file (skep user renew alice)", out, err)
	out, err = as("new", "service", "ls")
	want("", out, err)

	// Rotating the nodes' CA does not affect users. Rotating the users' CA invalidates their credentials.
	d.Docker(t, "swarm", "ca", "--rotate", "--quiet")
	out, err = as("new", "service", "ls")
	want("", out, err)
	out, err = skep("user", "ca", "--rotate")
	if want("", out, err); !strings.Contains(out, "These users need new files from `skep user renew NAME`: alice, vic") {
		t.Errorf("skep user ca --rotate: %s", out)
	}
	out, err = as("new", "service", "ls")
	want("certificate signed by unknown authority", out, err)
	give("newer", "renew", "alice")
	out, err = as("newer", "service", "ls")
	want("", out, err)

	// A swarm that was restored from a backup knows its users.
	key, backup := filepath.Join(dir, "backup.key"), filepath.Join(dir, "swarm.backup")
	recipient, err := skep("backup", "keygen", "-o", key)
	want("", recipient, err)
	out, err = skep("backup", "create", "-r", strings.TrimSpace(recipient), "-o", backup)
	want("", out, err)
	d.Docker(t, "swarm", "leave", "--force")
	out, err = skep("backup", "restore", "-i", key, "--advertise-addr", port, backup)
	want("", out, err)
	harness.Eventually(t, 20*time.Second, "alice reaches the restored swarm", func() error {
		if out, err := as("newer", "service", "inspect", "app"); err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})

	// Removing a user ends their open requests.
	logs := exec.Command("docker", "--config", dir, "--context", "newer", "service", "logs", "--follow", "app")
	if err := logs.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		_ = logs.Wait() // its connection is cut
		close(ended)
	}()
	select {
	case <-ended:
		t.Error("the log stream ends")
	case <-time.After(time.Second):
	}
	out, err = skep("user", "rm", "alice")
	want("", out, err)
	select {
	case <-ended:
	case <-time.After(3 * time.Second):
		t.Error("3 s after the user was removed, the log stream is still open")
		_ = logs.Process.Kill()
		<-ended
	}
	out, err = as("newer", "service", "ls")
	want("user alice was removed from this swarm", out, err)

	// A tcp host that the configuration has at that port admits users as well.
	pki := harness.NewAuthority(t)
	pki.Issue(t, "server", 1)
	d.Stop(t, 15)
	d.Start(t, "--listen-addr", port, "--advertise-addr", port, "-H", "tcp://"+users,
		"--tlscert", pki.Path("server.pem"), "--tlskey", pki.Path("server.key"), "--tlscacert", pki.Path("ca.pem"))
	give("own", "renew", "vic")
	out, err = as("own", "service", "ls", "--format", "{{.Name}}")
	if want("", out, err); strings.TrimSpace(out) != "app" {
		t.Errorf("vic sees %q", out)
	}
	out, err = as("own", "service", "rm", "app")
	want("user vic has the role viewer", out, err)

	// That host requires a client certificate, so single sign-on needs another port.
	provider, providerCA, login := fakeidp.New(t), filepath.Join(dir, "provider.pem"), filepath.Join(dir, "ci.login")
	if err := os.WriteFile(providerCA, provider.CA, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err = skep("sso", "add", "ci", "--issuer", provider.Issuer, "--ca-file", providerCA)
	want("", out, err)
	out, err = skep("user", "add", "ci", "--sso", "ci", "--claim", "project_id=4711", "-o", login)
	want("`skep user renew ci --port PORT`", out, err)
	_, otherPort, _ := net.SplitHostPort(harness.FreePort(t))
	out, err = skep("user", "renew", "ci", "--port", otherPort, "-o", login)
	want("", out, err)
	token := provider.Sign(fakeidp.GitLab(audienceIn(out)))
	out, err = harness.Try(t, time.Minute, "env", "SKEP_ID_TOKEN="+token, "DOCKER_CONFIG="+dir, harness.SkepBinary(t), "login", login)
	want("", out, err)
	out, err = as("ci", "service", "inspect", "app")
	want("", out, err)

	files, err := filepath.Glob(filepath.Join(d.DataRoot(), "audit", "*.log"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	audit, err := os.ReadFile(files[0])
	if err != nil || !bytes.Contains(audit, []byte("user alice")) || bytes.Contains(audit, []byte("PRIVATE KEY")) ||
		bytes.Contains(audit, []byte("BEGIN")) {
		t.Errorf("the audit log: %v\n%s", err, audit)
	}
}
