package restic

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

func need(t *testing.T, programs ...string) {
	t.Helper()
	for _, p := range append(programs, "restic") {
		if _, err := exec.LookPath(p); err != nil {
			t.Skip("needs " + p)
		}
	}
}

// remote opens a repository on a server, as the leader describes it.
func remote(t *testing.T, location, secret string) *Repository {
	t.Helper()
	normal, err := backups.ParseLocation(location)
	must(t, err)
	spec, work := &skepv1.BackupRepository{Location: normal, Path: "volumes/db.1", Password: "hidden"}, filepath.Join(t.TempDir(), "a b")
	must(t, backups.ParseCredentials(spec, secret))
	must(t, os.Mkdir(work, 0o700))
	r, err := Open(t.Context(), spec, work)
	must(t, err)
	return r
}

// roundTrip creates a repository, and stores and reads a file.
func roundTrip(t *testing.T, r *Repository) {
	t.Helper()
	_, err := r.Prepare(t.Context())
	must(t, err)
	stored, err := r.Backup(t.Context(), Source{Stream: strings.NewReader("rows"), Name: "dump"}, []string{"a"})
	must(t, err)
	var out bytes.Buffer
	if err := r.Dump(t.Context(), stored.ID, "/dump", &out); err != nil || out.String() != "rows" {
		t.Errorf("the snapshot has %q, %v", &out, err)
	}
}

func listen(t *testing.T) *net.TCPListener {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// serveREST starts a REST server and returns its URL. The server chooses the port: a listener that the test has closed
// still accepts connections while another test's child process is between fork and exec.
func serveREST(t *testing.T, args ...string) string {
	t.Helper()
	log, address := filepath.Join(t.TempDir(), "log"), regexp.MustCompile(`(http://127\.0\.0\.1:\d+)/`)
	server := exec.CommandContext(t.Context(), "rclone",
		append([]string{"serve", "restic", "--config=", "--addr", "127.0.0.1:0", "--log-file", log}, args...)...)
	must(t, server.Start())
	t.Cleanup(func() {
		_ = server.Wait()
		text, _ := os.ReadFile(log)
		t.Logf("rclone: %s", text)
	})
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(50 * time.Millisecond) {
		text, _ := os.ReadFile(log)
		if match := address.FindSubmatch(text); match != nil {
			return string(match[1])
		}
	}
	t.Fatal("rclone does not listen")
	return ""
}

func TestREST(t *testing.T) {
	t.Parallel()
	need(t, "rclone")
	const password = "hidden:/@%"
	dir := t.TempDir()
	location := "rest:" + serveREST(t, "--private-repos", "--user", "anna", "--pass", password, dir) + "/anna"
	secret := "RESTIC_REST_USERNAME=anna\nRESTIC_REST_PASSWORD=" + password
	roundTrip(t, remote(t, location, secret))
	_, err := os.Stat(filepath.Join(dir, "anna", "volumes-db.1", "config"))
	must(t, err)
	_, err = remote(t, location, secret+"x").Snapshots(t.Context())
	wantKind(t, err, model.Internal, "401")
}

func TestSFTP(t *testing.T) {
	t.Parallel()
	const sshd = "/usr/sbin/sshd"
	if need(t, sshd, "ssh", "ssh-keygen"); os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	must(t, os.MkdirAll("/run/sshd", 0o755)) // sshd confines itself there
	l, dir, keys := listen(t), t.TempDir(), map[string]string{}
	for _, name := range []string{"host", "user"} {
		must(t, exec.CommandContext(t.Context(), "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, name)).Run())
		for _, file := range []string{name, name + ".pub"} {
			text, err := os.ReadFile(filepath.Join(dir, file))
			must(t, err)
			keys[file] = string(text)
		}
	}
	config := filepath.Join(dir, "config")
	must(t, os.WriteFile(config, fmt.Appendf(nil, "HostKey %s/host\nAuthorizedKeysFile %[1]s/user.pub\nStrictModes no\nUsePAM yes\n"+
		"AuthenticationMethods publickey\nSubsystem sftp internal-sftp\nForceCommand internal-sftp\n", dir), 0o600))
	go func() {
		for conn, err := l.AcceptTCP(); err == nil; conn, err = l.AcceptTCP() {
			socket, _ := conn.File()
			server := exec.CommandContext(t.Context(), sshd, "-i", "-f", config)
			server.Stdin, server.Stdout = socket, socket
			go func() { _, _, _ = server.Run(), socket.Close(), conn.Close() }() // restic reports what fails
		}
	}()
	location := "sftp://root@" + l.Addr().String() + "/" + dir + "/target"
	roundTrip(t, remote(t, location, keys["user"]+keys["host.pub"]))
	_, err := remote(t, location, keys["user"]+keys["user.pub"]).Snapshots(t.Context())
	wantKind(t, err, model.Internal, "Host key verification failed")
	_, err = remote(t, location, keys["host"]+keys["host.pub"]).Snapshots(t.Context())
	wantKind(t, err, model.Internal, "Permission denied")
}

func TestProbeRefusesAnAppendOnlyServer(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	need(t, "rclone")
	const secret = "RESTIC_REST_USERNAME=anna\nRESTIC_REST_PASSWORD=hidden"
	r := remote(t, "rest:"+serveREST(t, t.TempDir()), secret)
	must(t, r.Probe(t.Context()))
	if list, err := r.Snapshots(t.Context()); err != nil || len(list) > 0 {
		t.Errorf("the probe has left %v, %v", list, err)
	}
	err := remote(t, "rest:"+serveREST(t, "--append-only", t.TempDir()), secret).Probe(t.Context())
	wantKind(t, err, model.Precondition, "refuses to delete")
	t.Log(err)
}
