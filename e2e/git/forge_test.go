package git

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// forge adds an SSH server, users and notifications to the harness's git server.
type forge struct {
	*harness.Forge

	sshd *exec.Cmd
}

func newForge(t *testing.T, e *harness.Example, host *harness.ExternalHost) *forge {
	t.Helper()
	return &forge{Forge: harness.NewForge(t, e, host)}
}

// emptyForge returns the forge of a new swarm that has the test images.
func emptyForge(t *testing.T, managers int) *forge {
	t.Helper()
	s := harness.NewSwarm(t, managers, 0)
	s.LoadImages(t)
	return newForge(t, &harness.Example{Swarm: s, Dir: t.TempDir()}, s.NewExternalHost(t))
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
	f.Sh(t, fmt.Sprintf("mkdir -p /run/sshd; cd %s; rm -f host_key*; ssh-keygen -q -t ed25519 -N '' -f host_key; touch keys", f.ServerDir))
	f.sshd = exec.Command("nsenter", "--net="+f.Host.NetNS, "/usr/sbin/sshd", "-D", "-f", "/dev/null", "-h", f.ServerDir+"/host_key", "-p", "2222",
		"-o", "AuthorizedKeysFile="+f.ServerDir+"/keys", "-o", "StrictModes=no", "-o", "PidFile=none", "-o", "PasswordAuthentication=no",
		"-o", "UsePAM=yes", "-o", "KbdInteractiveAuthentication=no", "-o", "ForceCommand=git-shell -c \"$SSH_ORIGINAL_COMMAND\"")
	if err := f.sshd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	f.Sh(t, `timeout 20 nsenter --net=`+f.Host.NetNS+` sh -c 'until ss -ltn | grep -q :2222; do sleep 0.1; done'`)
	return fmt.Sprintf("ssh://root@%s:2222%s/shop.git", f.Host.Addr, f.ServerDir)
}

// authorize replaces the keys that sshd accepts.
func (f *forge) authorize(t *testing.T, keys string) {
	t.Helper()
	if err := os.WriteFile(f.ServerDir+"/keys", []byte(keys+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// notifications adds a target for a stack, and returns the texts that it receives.
func (f *forge) notifications(t *testing.T, stack string) <-chan string {
	t.Helper()
	texts := make(chan string, 100)
	server := f.Listen(t, func(_ http.ResponseWriter, r *http.Request) {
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
	file := filepath.Join(f.ServerDir, name+".dockercontext")
	f.Sh(t, fmt.Sprintf("skep user add %s %s -o %s", name, flags, file))
	return f.asOwnerOf(t, file)
}

// asOwnerOf is asUser for a user's file.
func (f *forge) asOwnerOf(t *testing.T, file string) string {
	t.Helper()
	prefix := fmt.Sprintf(`skep() { NO_PROXY='*' nsenter --net=%s skep --host %s "$@"; }; `, f.Host.NetNS, file)
	f.Sh(t, prefix+"for _ in {1..100}; do skep whoami >/dev/null 2>&1 && break; sleep 0.2; done")
	return prefix
}
