package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// The only credentials of the server of ServeS3.
const (
	S3KeyID     = "skep"
	S3SecretKey = "n0t/f0r+anyone"
)

// ServeS3 runs SeaweedFS at an address of a network namespace until the end of the test, and returns its URL.
func ServeS3(t *testing.T, netns, addr string) string {
	t.Helper()
	const users = `{"identities": [{"name": "skep", "credentials": [{"accessKey": "` + S3KeyID + `", "secretKey": "` + S3SecretKey + `"}],
		"actions": ["Admin", "Read", "Write", "List"]}]}`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "users.json"), []byte(users), 0o600); err != nil {
		t.Fatal(err)
	}
	Run(t, "nsenter", "--net="+netns, "ip", "link", "set", "lo", "up")
	// SeaweedFS has sockets with fixed names in /tmp, so each server gets its own. The program itself may be in /tmp.
	const withOwnTmp = `exec 3<"$(command -v weed)"; mount --bind "$0" /tmp; cd /tmp; exec /proc/self/fd/3 "$@"`
	server := exec.CommandContext(t.Context(), "nsenter", "--net="+netns, "unshare", "--mount", "sh", "-ec", withOwnTmp, dir,
		"server", "-dir=/tmp", "-ip="+addr, "-master.volumeSizeLimitMB=64", "-volume.max=50", "-s3", "-s3.config=/tmp/users.json")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	url := "http://" + addr + ":8333"
	Eventually(t, 2*time.Minute, "the S3 server answers", func() error {
		_, err := Try(t, 5*time.Second, "nsenter", "--net="+netns, "curl", "-sS", "--noproxy", "*", url)
		return err
	})
	return url
}
