package security

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// signInShell runs the scripts of admins, jobs and people in one directory, on a host beside the swarm.
type signInShell struct {
	*harness.Swarm

	t    *testing.T
	host *harness.ExternalHost
	dir  string
	// issuer replaces those in the manual. Its CA is the file cert.pem.
	issuer string
	// manager is the node whose socket the admin uses.
	manager string
}

func newSignInShell(t *testing.T, managers int) *signInShell {
	t.Helper()
	t.Setenv("NO_PROXY", "*") // also for the daemons
	s := &signInShell{Swarm: harness.NewSwarm(t, managers, 0), t: t, dir: t.TempDir(), manager: "m1"}
	s.host = s.NewExternalHost(t)
	harness.Run(t, "nsenter", "--net="+s.host.NetNS, "ip", "link", "set", "lo", "up")
	s.LoadImages(t)
	s.write("compose.yaml", "services: {web: {image: "+testimage.V1+", command: pause, deploy: {update_config: {monitor: 500ms}}}}")
	return s
}

func (s *signInShell) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o700); err != nil {
		s.t.Fatal(err)
	}
}

// try runs a script without the variables of the CI system that may be running the test.
func (s *signInShell) try(script string) (string, error) {
	s.t.Helper()
	path := strings.Join([]string{s.dir, filepath.Dir(harness.SkepBinary(s.t)), os.Getenv("PATH")}, ":")
	return harness.Try(s.t, 3*time.Minute, "nsenter", "--net="+s.host.NetNS, "env", "-i", "-C", s.dir, "HOME="+s.dir, "TMPDIR="+s.dir,
		"PATH="+path, "GOCOVERDIR="+os.Getenv("GOCOVERDIR"), "bash", "-euo", "pipefail", "-c", "exec 2>&1\n"+script)
}

// run runs a script that must succeed and print some texts.
func (s *signInShell) run(script string, texts ...string) string {
	s.t.Helper()
	out, err := s.try(script)
	s.t.Logf("$ %s\n%s", script, out)
	if err != nil {
		s.t.Fatal(err)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			s.t.Errorf("the output lacks %q", text)
		}
	}
	return out
}

// admin is run on a manager's socket.
func (s *signInShell) admin(script string, texts ...string) string {
	s.t.Helper()
	return s.run("export SKEP_HOST=unix://"+s.Node(s.t, s.manager).Socket+"\n"+script, texts...)
}

func (s *signInShell) eventually(script string) {
	s.t.Helper()
	harness.Eventually(s.t, time.Minute, script, func() error {
		if out, err := s.try(script); err != nil {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

// manual returns the commands in a section of the manual: those of its block marked sh, or the script in that marked yaml.
func (s *signInShell) manual(heading, language string) string {
	s.t.Helper()
	page, err := os.ReadFile("../../docs/operate/sso.md")
	block := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```" + language + "\n(.*?)\n```").FindSubmatch(page)
	if block == nil {
		s.t.Fatalf("the manual has no %s under %q: %v", language, heading, err)
	}
	script := string(block[1])
	if language == "yaml" {
		_, script, _ = strings.Cut(script, ": |\n")
	}
	return regexp.MustCompile(`https://\S+`).ReplaceAllString(script, s.issuer+" --ca-file cert.pem")
}

func audienceIn(text string) string { return regexp.MustCompile(`skep:[0-9a-f]{64}`).FindString(text) }
