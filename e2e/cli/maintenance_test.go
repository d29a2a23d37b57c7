package cli

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestMaintenance changes the nodes, the CA and autolock with skep alone, and then recovers the quorum.
func TestMaintenance(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 2)
	want := func(node, line string, succeeds bool, texts ...string) string {
		t.Helper()
		out, err := s.Skep(t, node, strings.Fields(line)...)
		for _, text := range append(texts, "") {
			if (err == nil) != succeeds || !strings.Contains(out, text) {
				t.Fatalf("skep %s: %v; want %q in\n%s", line, err, text, out)
			}
		}
		return out
	}

	want("m1", "nodes set w1 --label-add disk=ssd --label-add zone=a", true, "2 labels", "disk=ssd")
	s.LoadImages(t)
	s.Docker(t, "m1", "service", "create", "--detach", "--name", "db", "--constraint", "node.labels.disk==ssd", "--no-resolve-image", testimage.V1)
	harness.Eventually(t, 30*time.Second, "the task runs", func() error { return harness.Contains(want("m1", "ls", true), "1/1") })
	want("m1", "nodes set w1 --label-rm disk", false, "db: 1 task must leave node w1", "nothing was changed")
	want("m1", "nodes set w1 --label-rm zone --availability pause", true, "availability pause, and 1 label")
	want("m1", "nodes set w1 --label-rm zone", false, `no label "zone"`)

	want("m1", "nodes demote m1", false, "last manager")
	want("m1", "nodes promote w1 w2", true, "node w2 becomes a manager")
	s.WantManagers(t, 3, []string{"m1", "w1", "w2"})

	ca, token := want("w1", "ca", true, "SHA-256"), want("w1", "token", true)
	want("w1", "ca --rotate", false, "nothing was changed")
	if strings.Contains(want("w1", "ca --rotate -y", true, "The rotation is complete"), ca) || want("w1", "token", true) == token {
		t.Error("the CA or the token has not changed")
	}

	want("w1", "lock key", false, "skep lock on")
	key := harness.LastLine(want("w1", "lock on -y", true, "SWMKEY-1-"))
	want("w2", "lock key", true, key)
	if strings.Contains(want("w1", "lock key --rotate -y", true, "SWMKEY-1-"), key) {
		t.Error("the unlock key has not changed")
	}
	want("w1", "--json lock off -y", true, `"autolock": false`)

	// No certificate has the name localhost, except because it is the file's first manager.
	file := filepath.Join(t.TempDir(), "user")
	want("m1", "user add ann --role operator --stack shop --manager localhost --manager "+s.Node(t, "w2").Addr+" -o "+file, true)
	host := s.NewExternalHost(t)
	harness.Run(t, "nsenter", "--net="+host.NetNS, "ip", "link", "set", "lo", "up")
	harness.Eventually(t, 30*time.Second, "the user reaches the second manager", func() error {
		printed, err := exec.CommandContext(t.Context(), "nsenter", "--net="+host.NetNS, harness.SkepBinary(t), "-H", file, "whoami").CombinedOutput()
		out := string(printed)
		if err != nil || strings.Contains(out, "no leader") {
			return harness.Unexpected(out, err)
		}
		return harness.Contains(out, "switched to the manager at tcp://"+s.Node(t, "w2").Addr)
	})

	want("w1", "nodes recover-quorum -y", false, "has a quorum")
	s.Dev(t, "kill", "m1")
	s.Dev(t, "kill", "w2")
	want("w1", "nodes recover-quorum -y", true, "w1 is the only manager")
	want("w1", "ca --rotate -y --timeout 1s", false, "waiting for m1")
	want("w1", "ca", true, "It is being replaced")
	want("w1", "nodes rm -y --force m1", true, "audit log of m1", "removed node m1")
	want("w1", "nodes rm -y --force w2", true, "removed node w2")
	want("w1", "ca --rotate -y", true, "The rotation is complete")
}
