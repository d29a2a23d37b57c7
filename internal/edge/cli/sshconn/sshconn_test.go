package sshconn_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// TestMain lets the test program be the server's skep.
func TestMain(m *testing.M) {
	socket := os.Getenv("TEST_DAEMON")
	if socket == "" {
		os.Exit(m.Run())
	}
	in := io.Reader(os.Stdin)
	if os.Getenv("TEST_OLD") != "" { // an old server does not recognize the offer
		_, _ = os.Stdin.Read(make([]byte, len("HEAD /")))
		in = io.MultiReader(strings.NewReader("HEAD /old"), in)
	}
	if err := sshconn.Serve(context.Background(), in, os.Stdout, func(context.Context) (net.Conn, error) {
		return net.Dial("unix", socket)
	}); err != nil {
		os.Exit(1)
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// host returns a server whose ssh runs commands on this machine, after the script login. Its sudo needs a password, and
// its daemon echoes the input of a request once that has ended.
func host(t *testing.T, login string) (_ *sshconn.Server, logins func() int) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range map[string]string{
		"ssh":  `[ "$1" != -G ] || { printf '%s\n' "$TEST_CONFIG"; exit; }; echo >>"$0.log"; ` + login + `; for last; do :; done; exec sh -c "$last"`,
		"skep": fmt.Sprintf("TEST_DAEMON=%s/s exec %s", dir, must(os.Executable())),
		"id":   "echo 1000",
		"sudo": `if [ "$1" = -S ]; then read -r p; [ "$p" = 'a\b "c' ] && : >"$0.ok" || { echo Sorry >&2; exit 1; }
			else shift; [ -e "$0.ok" ] && exec "$@"; fi`,
	} {
		must(0, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	l := must(net.Listen("unix", dir+"/s"))
	t.Cleanup(func() { l.Close() })
	go http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			conn, rw, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			must(conn.Write(must(io.ReadAll(bufio.NewReader(rw)))))
		}
	}))
	return must(sshconn.NewServer("ssh://ann@server")), func() int { return len(must(os.ReadFile(dir + "/ssh.log"))) }
}

func TestLogins(t *testing.T) {
	const connections = 12
	for login, want := range map[string]int{"echo Welcome": 1, "export TEST_OLD=1": connections} {
		server, logins := host(t, login)
		d := server.Dialer(false, "/none")
		var all sync.WaitGroup
		for i := range connections {
			all.Go(func() {
				conn, sent := must(d.Dial(t.Context())), bytes.Repeat([]byte{byte(i)}, 3<<20)
				defer conn.Close()
				must(fmt.Fprintf(conn, "GET / HTTP/1.0\r\n\r\n%s", sent))
				must(0, conn.(interface{ CloseWrite() error }).CloseWrite())
				if got, err := io.ReadAll(conn); !bytes.Equal(got, sent) {
					t.Errorf("%s: connection %d got %d bytes: %v", login, i, len(got), err)
				}
			})
		}
		all.Wait()
		if d.Close(); logins() != want {
			t.Errorf("%s: %d logins, want %d", login, logins(), want)
		}
	}
}

func TestFailedLogin(t *testing.T) {
	for login, want := range map[string]string{
		"echo Permission denied >&2; exit 255":  "connect to ssh://server: Permission denied",
		"echo Please login as ubuntu; exit 142": "connect to ssh://server: Please login as ubuntu",
	} {
		server, logins := host(t, login)
		d := server.Dialer(false, "/none")
		for range 2 {
			if _, err := d.Dial(t.Context()); err == nil || err.Error() != want || logins() != 1 {
				t.Errorf("%v after %d logins, want %s", err, logins(), want)
			}
		}
	}
}

func TestTimeouts(t *testing.T) {
	const alive = " -o ServerAliveInterval=5 -o ServerAliveCountMax=7"
	for config, want := range map[string]string{
		"connecttimeout none\nserveraliveinterval 0": "-T -o ConnectTimeout=10" + alive,
		"proxyjump bastion":                          "-T -o ConnectTimeout=30" + alive,
		"connecttimeout 60\nserveraliveinterval 60":  "-T",
	} {
		server, _ := host(t, `echo "$*" >&2; exit 255`)
		t.Setenv("TEST_CONFIG", config)
		if _, err := server.Shell(t.Context()); !strings.Contains(fmt.Sprint(err), want+" -- server") {
			t.Errorf("with %q: %v, want %s", config, err, want)
		}
	}
}

func TestShell(t *testing.T) {
	server, _ := host(t, "echo Welcome")
	for _, c := range []struct{ want, next string }{{"needs a password", "wrong"}, {"Sorry", `a\b "c`}} {
		if _, err := server.Shell(t.Context()); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Fatalf("%v, want %s", err, c.want)
		}
		server.Password = func(string) (string, error) { return c.next, nil }
	}
	s := must(server.Shell(t.Context()))
	const name = `it's $(a) file`
	data := strings.Repeat("exit\n\x00", 1<<16)
	if err := s.Upload(t.Context(), "missing/file", []byte(data)); !errors.Is(err, sshconn.ErrFailed) {
		t.Errorf("an upload to a missing directory: %v", err)
	}
	must(0, s.Upload(t.Context(), name, []byte(data)))
	if got := must(s.Output(t.Context(), "cat - "+printable.Command(name))); got != data {
		t.Errorf("the file has %d bytes, want %d", len(got), len(data))
	}
	dir := must(s.Output(t.Context(), "pwd"))
	s.Close()
	if _, err := os.Stat(dir); err == nil {
		t.Errorf("%s was not removed", dir)
	}
}
