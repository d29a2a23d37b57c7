package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"
)

// transcript gathers what commands print, to compare it with a file of testdata.
type transcript struct {
	archive txtar.Archive
	host    string // the fake swarm's, which differs in every run
}

// run runs a command against the fake swarm. note tells runs of one command apart.
func (s *transcript) run(t *testing.T, note string, args ...string) {
	t.Helper()
	out, err := skep(t, s.host, args...)
	if err != nil {
		out += "error: " + err.Error() + "\n"
	}
	name := "skep " + strings.Join(args, " ") + nonEmpty(": ", note)
	s.archive.Files = append(s.archive.Files, txtar.File{Name: name, Data: []byte(strings.ReplaceAll(out, s.host, "HOST"))})
}

// compare holds the transcript against a file, or writes it there with -update.
func (s *transcript) compare(t *testing.T, path string) {
	t.Helper()
	got := txtar.Format(&s.archive)
	if *update {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("%s is not what the commands print; -update writes it anew (-want +got):\n%s", path, diff)
	}
}
