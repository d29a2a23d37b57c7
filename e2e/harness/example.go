package harness

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// Example is a copy of a directory of examples, whose commands go to the manager m1.
type Example struct {
	*Swarm

	Dir string
	// Replacer, if not nil, adapts the commands of a page.
	Replacer *strings.Replacer

	name string
}

// NewExample copies an example.
func (s *Swarm) NewExample(t *testing.T, name string) *Example {
	t.Helper()
	e := &Example{Swarm: s, Dir: t.TempDir(), name: name}
	Run(t, "cp", "-r", "../../examples/"+name+"/.", e.Dir)
	return e
}

// Try runs a script in the copy, with skep and docker connected, and logs and returns all that it printed.
func (e *Example) Try(t *testing.T, script string) (string, error) {
	t.Helper()
	host := "unix://" + e.Node(t, "m1").Socket
	out, err := Try(t, 6*time.Minute, "env", "-C", e.Dir, "SKEP_HOST="+host, "DOCKER_HOST="+host,
		"PATH="+filepath.Dir(SkepBinary(t))+":"+os.Getenv("PATH"), "bash", "-euo", "pipefail", "-c", "exec 2>&1\n"+script)
	t.Logf("$ %s\n%s", script, out)
	return out, err
}

// Sh is Try for a script that must succeed.
func (e *Example) Sh(t *testing.T, script string) string {
	t.Helper()
	out, err := e.Try(t, script)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// Commands returns the first block marked sh in a section of a page, which is relative to the repository.
func (e *Example) Commands(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	block := regexp.MustCompile("(?ms)^```sh\n(.*?)\n```$").FindStringSubmatch(section)
	if block == nil {
		t.Fatalf("%s has no commands under %q", page, heading)
	}
	if e.Replacer != nil {
		return e.Replacer.Replace(block[1])
	}
	return block[1]
}

// Follow runs the commands of a section of the example's README. They must not print a warning.
func (e *Example) Follow(t *testing.T, heading string) {
	t.Helper()
	out := e.Sh(t, e.Commands(t, "examples/"+e.name+"/README.md", heading))
	if strings.Contains(strings.ToLower(out), "warning") || strings.Contains(out, "is not set") {
		t.Errorf("the commands under %q print a warning", heading)
	}
}
