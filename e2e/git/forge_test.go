package git

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const token = "glpat-secret-token-4711"

// forge is a git server outside the swarm, with one repository. The directory of the Example is a clone of that.
type forge struct {
	*harness.Example

	host *harness.ExternalHost
	// dir has the repository shop.git and the server's files.
	dir  string
	sshd *exec.Cmd
	// down makes the HTTPS server fail.
	down atomic.Bool
}

func newForge(t *testing.T, e *harness.Example, host *harness.ExternalHost) *forge {
	t.Helper()
	f := &forge{Example: e, host: host, dir: t.TempDir()}
	f.Sh(t, fmt.Sprintf(`git init -q --bare -b main %[1]s/shop.git; git init -q -b main; git remote add origin %[1]s/shop.git
		git config user.name "Test Author"; git config user.email author@example.com; git config push.autoSetupRemote true`, f.dir))
	return f
}

// emptyForge returns the forge of a new swarm that has the test images.
func emptyForge(t *testing.T, managers int) *forge {
	t.Helper()
	s := harness.NewSwarm(t, managers, 0)
	s.LoadImages(t)
	return newForge(t, &harness.Example{Swarm: s, Dir: t.TempDir()}, s.NewExternalHost(t))
}

// write writes files of the clone, given as names and texts, in which IMAGE is the test image.
func (f *forge) write(t *testing.T, files ...string) {
	t.Helper()
	for i := 0; i < len(files); i += 2 {
		path := filepath.Join(f.Dir, files[i])
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(strings.ReplaceAll(files[i+1], "IMAGE", testimage.V1)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// push writes files, and pushes a commit with all changes. It returns the short ID.
func (f *forge) push(t *testing.T, subject string, files ...string) string {
	t.Helper()
	f.write(t, files...)
	return harness.LastLine(f.Sh(t, "git add -A; git commit -q --allow-empty -m '"+subject+"'; git push -qf; git rev-parse --short=7 HEAD"))
}

// want runs a script that must succeed, and print all texts.
func (f *forge) want(t *testing.T, script string, texts ...string) string {
	t.Helper()
	out := f.Sh(t, script)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%s does not print %q", script, text)
		}
	}
	return out
}

// wantFailure is want for a command that must fail.
func (f *forge) wantFailure(t *testing.T, command string, texts ...string) string {
	t.Helper()
	return f.want(t, "if "+command+"; then exit 1; fi", texts...)
}

// await waits until the summary and the running commit of a stack contain all texts.
func (f *forge) await(t *testing.T, node, stack string, texts ...string) *skepv1.GitInfo {
	t.Helper()
	list := new(skepv1.ListGitResponse)
	harness.Eventually(t, 3*time.Minute, fmt.Sprintf("stack %s shows %q", stack, texts), func() error {
		time.Sleep(300 * time.Millisecond)
		out, err := f.Skep(t, node, "--json", "git", "ls", stack)
		if err != nil || protojson.Unmarshal([]byte(out), list) != nil {
			return harness.Unexpected(out, err)
		}
		info := list.GetStacks()[0]
		for i := 0; err == nil && i < len(texts); i++ {
			err = harness.Contains(info.GetRunning()+": "+info.GetSummary(), texts[i])
		}
		return err
	})
	return list.GetStacks()[0]
}

// serveSSH starts or restarts sshd with a new host key, and returns the repository's URL.
func (f *forge) serveSSH(t *testing.T) string {
	t.Helper()
	stop := func() {
		if f.sshd != nil {
			_ = f.sshd.Process.Kill()
			_ = f.sshd.Wait()
		}
	}
	stop()
	f.Sh(t, fmt.Sprintf("mkdir -p /run/sshd; cd %s; rm -f host_key*; ssh-keygen -q -t ed25519 -N '' -f host_key; touch keys", f.dir))
	f.sshd = exec.Command("nsenter", "--net="+f.host.NetNS, "/usr/sbin/sshd", "-D", "-f", "/dev/null", "-h", f.dir+"/host_key", "-p", "2222",
		"-o", "AuthorizedKeysFile="+f.dir+"/keys", "-o", "StrictModes=no", "-o", "PidFile=none", "-o", "PasswordAuthentication=no",
		"-o", "UsePAM=yes", "-o", "KbdInteractiveAuthentication=no", "-o", "ForceCommand=git-shell -c \"$SSH_ORIGINAL_COMMAND\"")
	if err := f.sshd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	f.Sh(t, `timeout 20 nsenter --net=`+f.host.NetNS+` sh -c 'until ss -ltn | grep -q :2222; do sleep 0.1; done'`)
	return fmt.Sprintf("ssh://root@%s:2222%s/shop.git", f.host.Addr, f.dir)
}

// authorize replaces the keys that sshd accepts.
func (f *forge) authorize(t *testing.T, keys string) {
	t.Helper()
	if err := os.WriteFile(f.dir+"/keys", []byte(keys+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// serveHTTPS starts git http-backend behind a token, and returns the repository's URL and the flags for its credentials.
func (f *forge) serveHTTPS(t *testing.T) (url, flags string) {
	t.Helper()
	backend := &cgi.Handler{
		Path: harness.LastLine(f.Sh(t, "git --exec-path")) + "/git-http-backend", Stderr: io.Discard,
		Env: []string{"GIT_PROJECT_ROOT=" + f.dir, "GIT_HTTP_EXPORT_ALL=1"},
	}
	server := f.listen(t, func(w http.ResponseWriter, r *http.Request) {
		switch _, password, _ := r.BasicAuth(); {
		case f.down.Load():
			http.Error(w, "maintenance", http.StatusServiceUnavailable)
		case password != token:
			http.Error(w, "who are you", http.StatusUnauthorized)
		default:
			backend.ServeHTTP(w, r)
		}
	})
	server.TLS = f.host.Certificate(t)
	server.StartTLS()
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	f.Sh(t, fmt.Sprintf("cd %s; echo '%s' >ca.pem; printf '\\xef\\xbb\\xbf%s\\r\\n' >token", f.dir, root, token))
	return server.URL + "/shop.git", fmt.Sprintf(" --ca-file %s/ca.pem --token-file %[1]s/token", f.dir)
}

// listen returns a server on the forge's host that has not been started.
func (f *forge) listen(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	t.Helper()
	server := &httptest.Server{Config: &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}}
	if err := harness.InNetNS(f.host.NetNS, func() (err error) {
		server.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", f.host.Addr.String()+":0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	return server
}

// notifications adds a target for a stack, and returns the texts that it receives.
func (f *forge) notifications(t *testing.T, stack string) <-chan string {
	t.Helper()
	texts := make(chan string, 100)
	server := f.listen(t, func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Text string }
		_ = json.NewDecoder(r.Body).Decode(&message)
		texts <- message.Text
	})
	server.Start()
	f.Sh(t, "skep notify add team "+server.URL+" --format slack --stack "+stack)
	return texts
}

// asUser returns the commands that make the rest of a script run as a new user, on the forge's host.
func (f *forge) asUser(t *testing.T, name, flags string) string {
	t.Helper()
	file := filepath.Join(f.dir, name+".dockercontext")
	f.Sh(t, fmt.Sprintf("skep user add %s %s -o %s", name, flags, file))
	return f.asOwnerOf(t, file)
}

// asOwnerOf is asUser for a user's file.
func (f *forge) asOwnerOf(t *testing.T, file string) string {
	t.Helper()
	prefix := fmt.Sprintf(`skep() { NO_PROXY='*' nsenter --net=%s skep --host %s "$@"; }; `, f.host.NetNS, file)
	f.Sh(t, prefix+"for _ in {1..100}; do skep whoami >/dev/null 2>&1 && break; sleep 0.2; done")
	return prefix
}
