package gitjob

import (
	"bytes"
	"context"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/storage/memory"

	"github.com/skep-dev/skep/api/skepv1"
)

// serveRemote returns a remote, with the token "honey", whose server is a handler on the loopback interface.
func serveRemote(t *testing.T, handler http.HandlerFunc) *remote {
	t.Helper()
	server := httptest.NewTLSServer(handler)
	t.Cleanup(server.Close)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return newRemote(&skepv1.GitRecord{Source: &skepv1.GitSource{Url: server.URL + "/.git", CaCertificates: string(ca)}, Token: "honey"})
}

// gitBackend serves a new repository with one commit.
func gitBackend(t *testing.T, objectFormat string) http.HandlerFunc {
	t.Helper()
	dir := t.TempDir()
	runGit(t, dir, "init", "--quiet", "--initial-branch=main", "--object-format="+objectFormat)
	runGit(t, dir, "-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "--quiet", "--allow-empty", "--message=Start")
	program, _ := exec.LookPath("git")
	return (&cgi.Handler{Path: program, Args: []string{"http-backend"}, Env: []string{"GIT_PROJECT_ROOT=" + dir, "GIT_HTTP_EXPORT_ALL=1"}}).ServeHTTP
}

func TestServerThatRequiresMultiACK(t *testing.T) {
	backend := gitBackend(t, "sha1")
	server := serveRemote(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if r.Method == http.MethodPost && !bytes.Contains(body, []byte("multi_ack")) {
			http.Error(w, "TF401041", http.StatusBadRequest)
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		backend(w, r)
	})
	requestMultiACK()
	if _, err := download(t.Context(), server, plumbing.Main, t.TempDir()); err != nil {
		t.Error(err)
	}
}

func TestErrorsOfServers(t *testing.T) {
	respond := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			http.Error(w, strings.ReplaceAll(body, "HEADER", r.Header.Get("Authorization")), status)
		}
	}
	for ending, handler := range map[string]http.HandlerFunc{
		"SHA-256, but Skep reads only SHA-1: deploy it from CI with `skep deploy`":                   gitBackend(t, "sha256"),
		"the user x-access-token; an access token of Bitbucket needs https://x-token-auth@HOST/PATH": respond(401, ""),
		"The server says: token *** lacks a scope: Basic ***":                                        respond(403, "token honey lacks\r\na scope: HEADER"),
		"400. The server says: TF401041":                                                             respond(400, "TF401041"),
		"status code: 502":                                                                           respond(502, "\n<html>Bad gateway</html>"),
	} {
		server := serveRemote(t, handler)
		_, err := server.head(t.Context())
		if got := server.unreachable(err).Unreachable; !strings.HasSuffix(got, ending) {
			t.Errorf("got %q, want the ending %q", got, ending)
		}
	}
}

func TestCheckoutOfFolderIcon(t *testing.T) {
	o := objects{memory.NewStorage(), t}
	dir, _, err := o.checkout(o.dir("a\tb", o.file(filemode.Regular, "Icon\r", "icon"), o.file(filemode.Regular, "Icon_", "other")), o.dir("a_b"))
	if text, _ := os.ReadFile(dir + "/repository/a\tb/Icon\r"); err != nil || string(text) != "icon" {
		t.Errorf("got %q, %v", text, err)
	}
	if _, _, err := o.checkout(o.dir(".git", o.file(filemode.Regular, "config", ""))); err == nil {
		t.Error("a directory .git was checked out")
	}
}

func TestTokenAsUserName(t *testing.T) {
	const token = "ghp_0123456789abcdefghij"
	backend, status := gitBackend(t, "sha1"), http.StatusOK
	source := serveRemote(t, func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != token || password != "" || status != http.StatusOK {
			http.Error(w, "no access for "+user+": "+r.Header.Get("Authorization"), max(status, http.StatusBadRequest))
			return
		}
		backend(w, r)
	}).source
	source.Url = strings.Replace(source.GetUrl(), "://", "://"+token+"@", 1)
	server := newRemote(&skepv1.GitRecord{Source: source})
	if _, err := download(t.Context(), server, plumbing.Main, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	failures := []error{context.DeadlineExceeded}
	for _, status = range []int{401, 403, 404, 500} {
		_, err := server.head(t.Context())
		failures = append(failures, err)
	}
	for _, err := range failures {
		if got := server.unreachable(err).Unreachable; strings.Contains(got, token) || strings.Contains(got, "Basic Z") {
			t.Errorf("the error shows the token: %s", got)
		}
	}
}
