package accesscmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestConnectedHost(t *testing.T) {
	dir := t.TempDir()
	ssh := `#!/bin/sh
case "$*" in
*"-p 22 "*alias) echo hostname 192.0.2.7 ;;
*tunnel) echo hostname localhost ;;
*inner) printf 'hostname 10.0.0.1\nproxyjump gate\n' ;;
*) exit 1 ;;
esac
`
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(ssh), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	hosts := strings.Fields("ssh://tunnel ssh://root@alias:22 ssh://inner ssh://[2001:db8::1] tcp://192.0.2.8:2376")
	for daemon, want := range map[string]string{
		"ssh://alias": "192.0.2.7", "ssh://tunnel": "", "ssh://inner": "", "ssh://[2001:db8::1]": "2001:db8::1",
		"tcp://192.0.2.8:2376": "192.0.2.8", "tcp://127.0.0.1:2376": "", "unix:///run/skep/skep.sock": "",
	} {
		if got := connectedHost(t.Context(), hosts, daemon); got != want {
			t.Errorf("%s: got %q, want %q", daemon, got, want)
		}
	}
}
