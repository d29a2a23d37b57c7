package git

import (
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestRotateCredentials replaces the token and the deploy key of a stack whose branch is not the default one.
func TestRotateCredentials(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	released := f.Push(t, "Released", "compose.yaml", `services: {web: {image: IMAGE, entrypoint: [sleep, "9999"], environment: [A], `+
		`stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}}`)
	f.Sh(t, "git push -q origin main:production")
	unreleased := f.Push(t, "Unreleased", "release", "2")
	const settings = " --branch production --every 24h --prune"
	f.Want(t, "skep env set shop A=first; skep git add shop "+url+credentials+settings+"; skep env set shop A=second", "runs "+released)
	wantUnchanged := func() {
		t.Helper()
		f.Want(t, "skep git ls shop; skep exec shop_web env", "production, checked every 24h", "Running:    "+released, "A=first")
	}

	f.WantFailure(t, "echo expired | skep git rotate shop --token-file -", "keeps its old token")
	f.Want(t, "skep git sync --plan shop", "plan for "+released)
	f.Want(t, "skep git rotate shop --token-file "+f.ServerDir+"/token", "the server accepts it")
	wantUnchanged()

	f.Sh(t, "skep env rollback shop A")
	f.WantFailure(t, "echo expired | skep git add shop "+url+" --token-file -", "keeps its old token")
	f.Want(t, "skep git sync shop", released)
	add := "skep git add shop " + f.serveSSH(t) + ` --host-key "$(cat ` + f.ServerDir + `/host_key.pub)"`
	keyIn := regexp.MustCompile(`ssh-ed25519 \S+ skep-git_shop`).FindString
	old := keyIn(f.Sh(t, add+settings))
	f.authorize(t, old)
	f.Sh(t, "skep git sync shop; skep env set shop A=second")
	key := keyIn(f.Sh(t, "skep git rotate shop"))
	if key == "" || key == old || !strings.Contains(f.Sh(t, "skep git ls shop"), key) {
		t.Fatalf("the key %q has become %q, or is not listed", old, key)
	}
	f.WantFailure(t, "skep git sync --plan shop", "refuses the deploy key")
	f.Want(t, "skep env rollback shop A; skep git sync shop; skep env set shop A=second", released) // with the old key
	f.authorize(t, key)
	f.Want(t, "skep git sync --plan shop", "plan for "+released)
	wantUnchanged()

	f.Want(t, add, "runs "+released)
	f.Want(t, add+" --branch=", "runs "+unreleased)
	logged := f.Sh(t, "skep logs skep-git_shop")
	advised := regexp.MustCompile("deployed " + unreleased + ": see `(.*)`").FindStringSubmatch(logged)
	if advised == nil {
		t.Fatalf("the job's log names no record:\n%s", logged)
	}
	f.Want(t, advised[1], unreleased)
}
