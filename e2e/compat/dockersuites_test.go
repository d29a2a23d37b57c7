package compat

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/platform/process"
)

// needsHub is the listed reason for tests that contact Docker Hub.
const needsHub = "needs Docker Hub"

// TestDockerSuites runs Docker Engine's integration tests against Skep. Known failures are listed with their reasons
// in suites/docker-NAME.txt; any other failure fails this test.
func TestDockerSuites(t *testing.T) {
	harness.SkipUnlessFull(t)
	for _, name := range []string{
		"config", "container", "image", "network", "plugin/common", "plugin/logging", "plugin/volumes", "secret", "service", "system", "volume",
	} {
		t.Run(strings.ReplaceAll(name, "/", "-"), func(t *testing.T) { dockerSuite(t, name) })
	}
}

func dockerSuite(t *testing.T, name string) {
	const module = "github.com/moby/moby/v2"
	suite := "docker-" + strings.ReplaceAll(name, "/", "-")
	dir, err := os.MkdirTemp("", "d") //nolint:usetesting // paths of sockets begin with it, which have to be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		endSuiteDaemons(dir)
		if err := process.UnmountBelow(dir); err != nil {
			t.Error(err)
			return
		}
		_ = os.RemoveAll(dir) // a leftover is harmless
	})
	program := filepath.Join(dir, "suite")
	if _, err := harness.Try(t, 15*time.Minute, "go", "test", "-C", "../../tools/docker-tests", "-trimpath", "-c", "-o", program,
		module+"/integration/"+name); err != nil {
		t.Fatal(err)
	}
	source := strings.TrimSpace(harness.Run(t, "go", "list", "-C", "../../tools/docker-tests", "-m", "-f", "{{.Dir}}", module))
	s := harness.NewSwarm(t, 1, 0)
	s.Docker(t, "m1", "swarm", "leave", "--force")
	archive := filepath.Join(dir, "busybox.tar")
	if err := testimage.WriteBusybox(t.Context(), archive, "busybox:latest", "busybox:glibc", "hello-world:frozen", "hello-world:amd64",
		"hello-world:arm64",
		"debian:trixie-slim"); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, "m1", "load", "-i", archive)
	bin, err := filepath.Abs("../../bin")
	if err != nil {
		t.Fatal(err)
	}
	engine, err := filepath.Abs("suites")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), filepath.Join(bin, "skep"), "dev", "exec", "--name", s.Name, "m1", "--", program,
		"-test.v=test2json", "-test.timeout", "20m", "-test.skip", hubTests(t, suite))
	cmd.Dir = filepath.Join(source, "integration", name)
	cmd.Env = append(os.Environ(), "SKEP_BIN="+bin, "PATH="+engine+":"+os.Getenv("PATH"), "DOCKER_INTEGRATION_DAEMON_DEST="+dir, "DEST="+dir)
	cmd.Env = append(cmd.Env, "TMPDIR="+dir) // some tests leave mounts in their temporary directories
	// The tests build their plugins into GOPATH/bin, which would otherwise be in the module's source.
	cmd.Env = append(cmd.Env, "GOPATH="+dir, "GOMODCACHE="+strings.TrimSpace(harness.Run(t, "go", "env", "GOMODCACHE")))
	out, err := cmd.CombinedOutput()
	if err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	events := exec.CommandContext(t.Context(), "go", "tool", "test2json")
	events.Stdin = bytes.NewReader(out)
	converted, err := events.Output()
	if err != nil {
		t.Fatal(err)
	}
	compareSuite(t, suite, "`"+name+"`", converted)
}

// endSuiteDaemons kills the containers that outlive the daemons killed by Docker Engine's tests.
// Their exec roots are below dir, the suite's temporary directory.
func endSuiteDaemons(dir string) {
	for _, shim := range harness.ShimsOf(dir + "/") {
		for _, child := range childrenOf(shim) {
			_ = syscall.Kill(child, syscall.SIGKILL) // it may have exited
		}
		_ = syscall.Kill(shim, syscall.SIGKILL)
	}
}

// childrenOf returns the processes whose parent is pid.
func childrenOf(pid int) []int {
	var out []int
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // a constant pattern
	for _, list := range lists {
		text, err := os.ReadFile(list)
		if err != nil {
			continue
		}
		for field := range strings.FieldsSeq(string(text)) {
			if child, err := strconv.Atoi(field); err == nil {
				out = append(out, child)
			}
		}
	}
	return out
}

// compareSuite compares the failed tests in the output of `go tool test2json` with the known failures. row names the
// table row in docs/reference/clients.md.
func compareSuite(t *testing.T, suite, row string, events []byte) {
	t.Helper()
	known := knownFailures(t, suite)
	outputs := map[string]*strings.Builder{} // by test; output outside of tests is under ""
	passed, failed, expected := 0, []string{}, 0
	for events := json.NewDecoder(bytes.NewReader(events)); events.More(); {
		var e struct{ Action, Test, Output string }
		if err := events.Decode(&e); err != nil {
			t.Fatal(err)
		}
		test, _, below := strings.Cut(e.Test, "/")
		if outputs[test] == nil {
			outputs[test] = new(strings.Builder)
		}
		outputs[test].WriteString(e.Output)
		switch {
		case below || test == "":
		case e.Action == "pass" && known[test] != "": // not counted, since some known failures are intermittent
			t.Logf("%s passed: remove it from the list if it always does", test)
		case e.Action == "pass":
			passed++
		case e.Action == "skip":
			t.Logf("%s was skipped", test)
		case e.Action == "fail" && known[test] != "":
			expected++
		case e.Action == "fail":
			failed = append(failed, test)
		}
	}
	t.Logf("%s: %d passed, %d failed as listed, %d others failed", suite, passed, expected, len(failed))
	if passed == 0 {
		t.Errorf("the suite did not run:\n%s", outputs[""])
	}
	slices.Sort(failed)
	for _, test := range failed {
		text := outputs[test].String()
		t.Errorf("%s fails:\n%s", test, text[:min(len(text), 3000)])
	}
	harness.CheckClientsRow(t, row, strconv.Itoa(passed), strconv.Itoa(len(known)))
}

// hubTests returns a pattern for the tests of a suite that contact Docker Hub. They are skipped, since these tests
// must not use external servers.
func hubTests(t *testing.T, suite string) string {
	t.Helper()
	names := []string{"none"} // as an empty pattern means all
	for name, reason := range knownFailures(t, suite) {
		if strings.Contains(reason, needsHub) {
			names = append(names, name)
		}
	}
	return "^(" + strings.Join(names, "|") + ")$"
}

// knownFailures reads which tests of a suite fail, and why.
func knownFailures(t *testing.T, suite string) map[string]string {
	t.Helper()
	f, err := os.Open(filepath.Join("suites", suite+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	known := map[string]string{}
	for lines := bufio.NewScanner(f); lines.Scan(); {
		name, reason, _ := strings.Cut(lines.Text(), " ")
		if name != "" && name != "#" {
			known[name] = strings.TrimSpace(reason)
		}
	}
	return known
}
