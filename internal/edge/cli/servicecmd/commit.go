package servicecmd

import (
	"context"
	"os/exec"
	"strings"
	"time"
	"unicode"

	"github.com/skep-dev/skep/internal/core/release/deployments"
)

const (
	gitTimeout  = 5 * time.Second
	uncommitted = " (with uncommitted changes)"
)

// describeCommit returns the git commit that a directory has checked out, as the message of a deployment. It returns ""
// outside a repository, or without git.
func describeCommit(ctx context.Context, dir string) string {
	ctx, cancel := context.WithTimeout(ctx, gitTimeout)
	defer cancel()
	git := func(args ...string) string {
		// The configuration of a repository could otherwise name programs to run.
		c := exec.CommandContext(ctx, "git", append([]string{"-c", "core.fsmonitor=", "-c", "log.showSignature=false"}, args...)...)
		c.Dir = dir
		out, _ := c.Output() // empty after an error
		return string(out)
	}
	line := []rune(strings.Join(strings.FieldsFunc(git("log", "-1", "--format=%h %s"), func(r rune) bool {
		return unicode.IsSpace(r) || unicode.IsControl(r)
	}), " "))
	message := string(line[:min(len(line), deployments.MaxMessage-len(uncommitted))])
	if message != "" && git("--no-optional-locks", "status", "--porcelain", "--untracked-files=no", ".") != "" {
		message += uncommitted
	}
	return message
}
