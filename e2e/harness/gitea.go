package harness

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// GiteaPassword is that of every account of a Gitea.
const GiteaPassword = "correct-horse-4711"

// unprivilegedID is the user and group of Gitea, which refuses to run as root.
const unprivilegedID = "65534"

// Gitea is conda-forge's Gitea on a host beside a swarm, as a forge and as an OpenID Connect provider.
type Gitea struct {
	// URL has no final slash, and CAFile verifies it.
	URL, CAFile string

	host *ExternalHost
	dir  string
}

// NewGitea starts a Gitea with the admin account alice.
func (o *ExternalHost) NewGitea(t *testing.T) *Gitea {
	t.Helper()
	program := filepath.Join(filepath.Dir(SkepBinary(t)), "gitea", "bin", "gitea")
	if _, err := os.Stat(program); err != nil {
		t.Skip("needs Gitea from conda-forge")
	}
	dir := t.TempDir()
	g := &Gitea{URL: "https://" + o.Addr.String() + ":3000", CAFile: filepath.Join(dir, "cert.pem"), host: o, dir: dir}
	o.WriteCertificate(t, dir)
	config := fmt.Sprintf(`WORK_PATH = %s
[server]
PROTOCOL = https
ROOT_URL = %s/
LOCAL_ROOT_URL = %[2]s/
CERT_FILE = %[1]s/cert.pem
KEY_FILE = %[1]s/key.pem
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[webhook]
ALLOWED_HOST_LIST = private
SKIP_TLS_VERIFY = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Warn
`, dir, g.URL)
	if err := os.WriteFile(filepath.Join(dir, "app.ini"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	Run(t, "cp", program, "/etc/hosts", dir)
	Run(t, "chown", "-R", unprivilegedID+":"+unprivilegedID, dir)
	Run(t, "chmod", "o+x", filepath.Dir(dir))
	Run(t, "nsenter", g.command("migrate")...)
	g.AddAccount(t, "alice", "--admin")
	o.Start(t, "Gitea", g.command("web")[1:]...)
	Eventually(t, time.Minute, "Gitea listens", func() error {
		_, err := Try(t, 10*time.Second, "nsenter", g.curl(g.URL+"/api/v1/version")...)
		return err
	})
	return g
}

func (g *Gitea) command(args ...string) []string {
	return append([]string{
		"--net=" + g.host.NetNS, "unshare", "--mount", "sh", "-c", `mount --bind "$0/hosts" /etc/hosts && exec "$@"`, g.dir,
		"setpriv", "--reuid", unprivilegedID, "--regid", unprivilegedID, "--clear-groups",
		"env", "-i", "-C", g.dir, "HOME=" + g.dir, "PATH=/usr/bin:/bin", "USER=git", g.dir + "/gitea", "--config", g.dir + "/app.ini",
	}, args...)
}

func (g *Gitea) curl(args ...string) []string {
	return append([]string{"--net=" + g.host.NetNS, "curl", "-sS", "--fail-with-body", "--noproxy", "*", "--cacert", g.CAFile}, args...)
}

// Resolve gives a host name an address for Gitea alone.
func (g *Gitea) Resolve(t *testing.T, name, address string) {
	t.Helper()
	Run(t, "sh", "-c", `echo "$1 $2" >>"$0/hosts"`, g.dir, address, name)
}

// AddAccount creates an account with the address NAME@example.com.
func (g *Gitea) AddAccount(t *testing.T, name string, flags ...string) {
	t.Helper()
	Run(t, "nsenter", g.command(append([]string{
		"admin", "user", "create", "--username", name, "--password", GiteaPassword, "--email", name + "@example.com",
		"--must-change-password=false",
	}, flags...)...)...)
}

// Post calls the API as alice, and returns the members of the response.
func (g *Gitea) Post(t *testing.T, path, body string) (response map[string]any) {
	t.Helper()
	out := Run(t, "nsenter", g.curl("-u", "alice:"+GiteaPassword, "--json", body, g.URL+"/api/v1"+path)...)
	if err := json.Unmarshal([]byte(out), &response); err != nil {
		t.Fatalf("%s: %v\n%s", path, err, out)
	}
	return response
}
