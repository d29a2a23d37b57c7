package servicecmd

import (
	"os/exec"
	"regexp"
	"testing"

	"github.com/skep-dev/skep/internal/core/release/deployments"
)

func TestDescribeCommit(t *testing.T) {
	dir := t.TempDir()
	const commit = "git -c user.name=a -c user.email=a@example.com commit -q --allow-empty -am "
	for _, step := range []struct{ script, want string }{
		{"true", `^$`},
		{"git init -q; touch compose.yaml; git add .", `^$`},
		{commit + `"$(printf 'Fix\tthe \033[1mcart\r\n\r\nBody')"`, `^[0-9a-f]{7} Fix the \[1mcart$`},
		{"touch untracked", `cart$`},
		{"echo x >compose.yaml", `cart \(with uncommitted changes\)$`},
		{commit + `"$(yes ü | head -n 300 | tr -d '\n')"; echo y >compose.yaml`, `ü \(with uncommitted changes\)$`},
	} {
		c := exec.CommandContext(t.Context(), "sh", "-ec", step.script)
		c.Dir = dir
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", step.script, err, out)
		}
		if got := describeCommit(t.Context(), dir); !regexp.MustCompile(step.want).MatchString(got) || deployments.CheckMessage(got) != nil {
			t.Errorf("after %s: %q", step.script, got)
		}
	}
}
