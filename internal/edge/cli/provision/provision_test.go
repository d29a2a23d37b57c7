package provision

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

const (
	release = "https://release.invalid"
	deb     = "skep_1.1.0_amd64.deb"
)

// fakeHost runs commands on this machine. Its skep is not from a package, and its curl prints a script that chooses deb.
func fakeHost(t *testing.T) Host {
	t.Helper()
	dir := t.TempDir()
	for name, script := range map[string]string{
		"ssh": `[ "$1" != -G ] || exit; for last; do :; done; exec sh -c "$last"`, "id": "echo 0", "skep": "", "apt-get": "", "uname": "echo x86_64",
		"getent": `case $2 in lan.*) echo "10.0.0.5 STREAM $2" ;; both.*) printf '10.0.0.5 RAW\n192.0.2.1 RAW\n' ;; *) exit 2 ;; esac`,
		"curl":   `case $2 in *SUMS) printf '%064d  %s\r\n' 0 ` + deb + ` 0 skep_1.1.0_arm64.deb ;; *) echo "touch ran; echo ` + deb + `" ;; esac`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	server, err := sshconn.NewServer("ssh://server.invalid")
	if err != nil {
		t.Fatal(err)
	}
	shell, err := server.Shell(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(shell.Close)
	return Host{Shell: shell, Out: io.Discard}
}

func TestStageDownloadsThePackage(t *testing.T) {
	h := fakeHost(t)
	if err := errors.Join(h.Stage(t.Context(), release, "1.1.0"), h.Shell.Run(t.Context(), "test -s "+deb, io.Discard)); err != nil {
		t.Error(err)
	}
}

func TestPackageMustReplaceTheInstallation(t *testing.T) {
	h := fakeHost(t)
	if _, err := h.Offered(t.Context(), release, "1.0.0"); err == nil || !strings.Contains(err.Error(), "would not replace") {
		t.Errorf("an old server: %v", err)
	}
	if version, err := h.Offered(t.Context(), release, "1.1.0"); err != nil || version != "1.1.0" {
		t.Errorf("a server that is up to date: %q, %v", version, err)
	}
}

func TestOfferRunsNothing(t *testing.T) {
	h := fakeHost(t)
	if _, err := h.Offered(t.Context(), release, "1.1.0"); err != nil {
		t.Fatal(err)
	}
	if err := h.Shell.Run(t.Context(), "test ! -e ran", io.Discard); err != nil {
		t.Error("the script of the release has run")
	}
}

func TestReleaseWithoutTLSNeedsPrivateAddress(t *testing.T) {
	h := fakeHost(t)
	for from, isRefused := range map[string]bool{
		"http://192.0.2.1:81/skep": true, "HTTP://both.invalid": true, "http://unknown.invalid": true, "ftp://[2001:db8::1]": true,
		"http://lan.invalid": false, "http://192.168.1.2": false, release: false,
	} {
		err := h.Stage(t.Context(), from, "1.1.0")
		if (err != nil) != isRefused || isRefused && !strings.Contains(err.Error(), "without TLS") {
			t.Errorf("%s: %v", from, err)
		}
	}
}
