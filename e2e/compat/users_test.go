package compat

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestUserCertificates connects to the users' port with curl, Python's ssl, docker-py and Ansible. All verify the server.
func TestUserCertificates(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	if out, err := harness.Try(t, time.Minute, "/usr/bin/python3", "-c", "import docker, ansible"); err != nil {
		t.Skipf("needs Debian's ansible and python3-docker: %s", out)
	}
	d, dir := harness.NewDaemon(t), t.TempDir()
	_, port, err := net.SplitHostPort(harness.FreePort(t))
	if err != nil {
		t.Fatal(err)
	}
	d.Start(t)
	d.Docker(t, "swarm", "init")
	file := filepath.Join(dir, "ci.dockercontext")
	harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+d.Socket(), "user", "add", "ci", "--role", "operator", "--port", port, "-o", file)
	harness.Run(t, "docker", "--config", dir, "context", "import", "ci", file)
	certs, host, _ := strings.Cut(strings.TrimSpace(harness.Run(t, "docker", "--config", dir, "context", "inspect", "ci",
		"--format", "{{.Storage.TLSPath}}/docker {{.Endpoints.docker.Host}}")), " tcp://")
	playbook := filepath.Join(dir, "playbook.yaml")
	if err := os.WriteFile(playbook, []byte(`
- hosts: localhost
  connection: local
  gather_facts: false
  vars: {ansible_python_interpreter: /usr/bin/python3}
  tasks:
  - community.docker.docker_secret: {name: key, data: x}
  - community.docker.docker_network: {name: books, driver: overlay}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	const strictSSL = `
import os, ssl, sys, urllib.request
os.chdir(os.environ["DOCKER_CERT_PATH"])
c = ssl.create_default_context(cafile="ca.pem")
c.verify_flags |= ssl.VERIFY_X509_STRICT  # the default since Python 3.13
c.load_cert_chain("cert.pem", "key.pem")
print(urllib.request.urlopen(sys.argv[1], context=c).read())`
	whoami := "https://" + host + "/skep/v1/whoami"
	for _, c := range []struct {
		name, want string
		command    []string
	}{
		{"curl", "user ci", []string{
			"curl", "-fsS", "--cacert", certs + "/ca.pem", "--cert", certs + "/cert.pem", "--key", certs + "/key.pem", whoami,
		}},
		{"ssl", "user ci", []string{"/usr/bin/python3", "-c", strictSSL, whoami}},
		{"docker-py", "[<Node: ", []string{"/usr/bin/python3", "-c", "import docker; print(docker.from_env().nodes.list())"}},
		{"ansible", "changed=2", []string{"ansible-playbook", "-i", "localhost,", playbook}},
	} {
		// Python's requests prefers the CA bundles of the environment to that of a client.
		env := []string{
			"-u", "REQUESTS_CA_BUNDLE", "-u", "CURL_CA_BUNDLE", "no_proxy=*", "LC_ALL=C.UTF-8",
			"DOCKER_HOST=tcp://" + host, "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH=" + certs,
		}
		if out, err := harness.Try(t, 2*time.Minute, "env", append(env, c.command...)...); err != nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: %v, want %q:\n%s", c.name, err, c.want, out)
		}
	}
}
