// Command skipcheck fails if no test has passed, or if a test was skipped that is not in a list of expected skips.
//
//	skipcheck LIST RESULTS.json...
//
// The results are the output of `go test -json`. Each line of the list has a package directory, a test name and the
// reason. Both names are patterns as in [path.Match], and subtests are written as Test/subtest. Blank lines and lines
// that start with # are ignored.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
)

const module = "github.com/skep-dev/skep/"

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "skipcheck:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 2 {
		return errors.New("usage: skipcheck LIST RESULTS.json [RESULTS.json ...]")
	}
	allowed, err := readList(args[0])
	if err != nil {
		return err
	}
	var unlisted []string
	for _, file := range args[1:] {
		skips, passed, err := readResults(file)
		if err != nil {
			return err
		}
		if passed == 0 {
			return fmt.Errorf("%s: no test has passed, and %d were skipped; check the packages and the pattern of -run", file, len(skips))
		}
		for _, s := range skips {
			if !slices.ContainsFunc(allowed, s.matches) {
				unlisted = append(unlisted, fmt.Sprintf("%s %s: %s", s.pkg, s.name, s.reason))
			}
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

// readResults returns the skipped tests in the output of `go test -json`, and the number of those that passed. The
// reason for a skip is the test's last line of output.
func readResults(file string) (skips []skip, passed int, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, 0, err
	}
	last := map[[2]string]string{}
	for events := json.NewDecoder(bytes.NewReader(data)); events.More(); {
		var e struct{ Action, Package, Test, Output string }
		if err := events.Decode(&e); err != nil {
			return nil, 0, fmt.Errorf("%s: %w", file, err)
		}
		key, line := [2]string{e.Package, e.Test}, strings.TrimSpace(e.Output)
		switch {
		case e.Test == "": // a package without tests counts as skipped too
		case e.Action == "output" && !strings.HasPrefix(line, "--- SKIP"):
			last[key] = line
		case e.Action == "pass":
			passed++
		case e.Action == "skip":
			skips = append(skips, skip{strings.TrimPrefix(e.Package, module), e.Test, last[key]})
		}
	}
	return skips, passed, nil
}
