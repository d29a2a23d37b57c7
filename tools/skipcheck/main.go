// Command skipcheck fails if no test has passed, or if a test was skipped that is not in a list of expected skips.
//
//	skipcheck [-short] LIST RESULTS.json...
//
// The results are the output of `go test -json`. Each line of the list has a package directory, a test name and the
// reason. Both names are patterns as in [path.Match], and subtests are written as Test/subtest. Blank lines and lines
// that start with # are ignored.
//
// With -short, the results are those of the short tier. It may skip slow tests too, and those that it has run although
// they were slow are reported. That is no failure, because timings vary.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
)

const module = "github.com/skep-dev/skep/"

// slowReason is slow.Reason. That package imports testing.
const slowReason = "slow test: run it without -short"

// reportSeconds is the duration from which a test of the short tier is reported. It allows for a busy machine.
const reportSeconds = 5

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "skipcheck:", err)
		os.Exit(1)
	}
}

func run(args []string, out io.Writer) error {
	short := len(args) > 0 && args[0] == "-short"
	if short {
		args = args[1:]
	}
	if len(args) < 2 {
		return errors.New("usage: skipcheck [-short] LIST RESULTS.json [RESULTS.json ...]")
	}
	allowed, err := readList(args[0])
	if err != nil {
		return err
	}
	var unlisted []string
	for _, file := range args[1:] {
		r, err := readResults(file)
		if err != nil {
			return err
		}
		if r.passed == 0 {
			return fmt.Errorf("%s: no test has passed, and %d were skipped; check the packages and the pattern of -run", file, len(r.skips))
		}
		for _, s := range r.skips {
			isInSlowTier := short && strings.HasSuffix(s.reason, slowReason)
			if !isInSlowTier && !slices.ContainsFunc(allowed, s.matches) {
				unlisted = append(unlisted, fmt.Sprintf("%s %s: %s", s.pkg, s.name, s.reason))
			}
		}
		if short && len(r.slow) > 0 {
			_, _ = fmt.Fprintf(out, "These tests of the short tier were slow. If that recurs, make them faster or call slow.Skip:\n%s\n",
				strings.Join(r.slow, "\n"))
		}
	}
	if len(unlisted) > 0 {
		return fmt.Errorf("these tests were skipped; install what they need, or add them to %s with the reason:\n%s",
			args[0], strings.Join(unlisted, "\n"))
	}
	return nil
}

// skip is a skipped test, or a line of the list.
type skip struct{ pkg, name, reason string }

// matches reports whether a line of the list covers the skipped test.
func (s skip) matches(line skip) bool {
	pkg, _ := path.Match(line.pkg, s.pkg) // a malformed pattern matches nothing
	name, _ := path.Match(line.name, s.name)
	return pkg && name
}

// readList reads the list of expected skips.
func readList(file string) ([]skip, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var list []skip
	for i, line := range strings.Split(string(data), "\n") {
		switch fields := strings.Fields(line); {
		case len(fields) == 0 || strings.HasPrefix(line, "#"):
		case len(fields) < 3:
			return nil, fmt.Errorf("%s:%d: want a package, a test and a reason", file, i+1)
		default:
			list = append(list, skip{fields[0], fields[1], strings.Join(fields[2:], " ")})
		}
	}
	return list, nil
}

// testResults summarizes the output of `go test -json`.
type testResults struct {
	passed int
	// skips have the last line of the test's output as their reason.
	skips []skip
	// slow has a line for each test that took reportSeconds or more, unless a subtest has one.
	slow []string
}

func readResults(file string) (r testResults, _ error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return r, err
	}
	last, hasSlowSubtest := map[[2]string]string{}, map[[2]string]bool{}
	for events := json.NewDecoder(bytes.NewReader(data)); events.More(); {
		var e struct {
			Action, Package, Test, Output string
			Elapsed                       float64
		}
		if err := events.Decode(&e); err != nil {
			return r, fmt.Errorf("%s: %w", file, err)
		}
		pkg := strings.TrimPrefix(e.Package, module)
		key, line := [2]string{pkg, e.Test}, strings.TrimSpace(e.Output)
		switch {
		case e.Test == "": // a package without tests counts as skipped too
		case e.Action == "output" && !strings.HasPrefix(line, "--- SKIP"):
			last[key] = line
		case e.Action == "skip":
			r.skips = append(r.skips, skip{pkg, e.Test, last[key]})
		case e.Action == "pass":
			r.passed++
			if e.Elapsed < reportSeconds {
				continue
			}
			if !hasSlowSubtest[key] {
				r.slow = append(r.slow, fmt.Sprintf("%6.1f s  %s %s", e.Elapsed, pkg, e.Test))
			}
			hasSlowSubtest[[2]string{pkg, path.Dir(e.Test)}] = true
		}
	}
	return r, nil
}
