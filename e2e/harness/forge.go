package harness

import (
	"cmp"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// ForgeToken is the token that the HTTPS server of a Forge accepts, as the password or as a user name without one.
const ForgeToken = "glpat-secret-token-4711"

// Forge is a git server outside the swarm, with one repository. The directory of the Example is a clone of that.
type Forge struct {
	*Example

	Host *ExternalHost
	// ServerDir has the repository shop.git and the server's files.
	ServerDir string
	// Down makes the HTTPS server fail.
	Down atomic.Bool
	// Token, if it is set, replaces ForgeToken.
	Token atomic.Pointer[string]
}

// NewForge creates an empty repository on a host, and makes the directory of an example its clone.
func NewForge(t *testing.T, e *Example, host *ExternalHost) *Forge {
	t.Helper()
	f := &Forge{Example: e, Host: host, ServerDir: t.TempDir()}
	f.Sh(t, fmt.Sprintf(`git init -q --bare -b main %[1]s/shop.git; git init -q -b main; git remote add origin %[1]s/shop.git
		git config user.name "Test Author"; git config user.email author@example.com; git config push.autoSetupRemote true`, f.ServerDir))
	return f
}

// Write writes files of the clone, given as names and texts, in which IMAGE is the test image.
func (f *Forge) Write(t *testing.T, files ...string) {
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

// Push writes files, and pushes a commit with all changes. It returns the short ID.
func (f *Forge) Push(t *testing.T, subject string, files ...string) string {
	t.Helper()
	f.Write(t, files...)
	return LastLine(f.Sh(t, "git add -A; git commit -q --allow-empty -m '"+subject+"'; git push -qf; git rev-parse --short=7 HEAD"))
}

// Want runs a script that must succeed, and print all texts.
func (f *Forge) Want(t *testing.T, script string, texts ...string) string {
	t.Helper()
	out := f.Sh(t, script)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%s does not print %q", script, text)
		}
	}
	return out
}

// WantFailure is Want for a command that must fail.
func (f *Forge) WantFailure(t *testing.T, command string, texts ...string) string {
	t.Helper()
	return f.Want(t, "if "+command+"; then exit 1; fi", texts...)
}

// ServeHTTPS starts git http-backend behind a token, and returns the repository's URL and the flags for its credentials.
func (f *Forge) ServeHTTPS(t *testing.T) (url, flags string) {
	t.Helper()
	backend := &cgi.Handler{
		Path: LastLine(f.Sh(t, "git --exec-path")) + "/git-http-backend", Stderr: io.Discard,
		Env: []string{"GIT_PROJECT_ROOT=" + f.ServerDir, "GIT_HTTP_EXPORT_ALL=1"},
	}
	server := f.Listen(t, func(w http.ResponseWriter, r *http.Request) {
		switch user, password, _ := r.BasicAuth(); {
		case f.Down.Load():
			http.Error(w, "maintenance", http.StatusServiceUnavailable)
		case cmp.Or(password, user) != *cmp.Or(f.Token.Load(), new(ForgeToken)):
			http.Error(w, "who are you", http.StatusUnauthorized)
		default:
			backend.ServeHTTP(w, r)
		}
	})
	server.TLS = f.Host.Certificate(t)
	server.StartTLS()
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	f.Sh(t, fmt.Sprintf("cd %s; echo '%s' >ca.pem; printf '\\xef\\xbb\\xbf%s\\r\\n' >token", f.ServerDir, root, ForgeToken))
	return server.URL + "/shop.git", fmt.Sprintf(" --ca-file %s/ca.pem --token-file %[1]s/token", f.ServerDir)
}

// Listen returns a server on the forge's host that has not been started.
func (f *Forge) Listen(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	t.Helper()
	server := &httptest.Server{Config: &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}}
	if err := InNetNS(f.Host.NetNS, func() (err error) {
		server.Listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", f.Host.Addr.String()+":0")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	return server
}
