package containerd

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func FuzzParseNetDev(f *testing.F) {
	f.Add([]byte("Inter-|   Receive\n face |bytes\n    lo: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16\n  eth0: 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, ok := parseNetDev(b)["lo"]; ok {
			t.Error("loopback counts as a network")
		}
	})
}

func FuzzParsePS(f *testing.F) {
	f.Add("UID PID CMD\nroot 7 sleep 100\nroot 8 other")
	f.Add("COMMAND PID\nsleep 100 7\n0 7 00")
	f.Fuzz(func(t *testing.T, out string) {
		top, err := parsePS(out, []string{"7"})
		if err != nil {
			return
		}
		at := slices.Index(top.Titles, "PID")
		for _, row := range top.Processes {
			if len(row) > len(top.Titles) || row[at] != "7" {
				t.Errorf("row %q of %q", row, out)
			}
		}
	})
}

func FuzzHostPorts(f *testing.F) {
	for text, want := range map[string][2]uint16{"": {}, "80": {80, 0}, "80-80": {80, 0}, "8000-8010": {8000, 8010}} {
		if first, last, err := hostPorts(text); err != nil || first != want[0] || last != want[1] {
			f.Errorf("%q: %d-%d, %v", text, first, last, err)
		}
		f.Add(text)
	}
	for _, text := range []string{"x", "80-", "-80", "0-5", "90-80", "65536", "1-2-3"} {
		if first, last, err := hostPorts(text); err == nil {
			f.Errorf("%q: %d-%d", text, first, last)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		if first, last, err := hostPorts(text); err == nil && last != 0 && last <= first {
			t.Errorf("%q: %d-%d", text, first, last)
		}
	})
}

// TestParsePSCommandFirst: the extra words of a row belong to the command, wherever it is.
func TestParsePSCommandFirst(t *testing.T) {
	top, err := parsePS("COMMAND PID\nsleep 100 7\nsleep 7 8\n", []string{"7"})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([][]string{{"sleep 100", "7"}}, top.Processes); diff != "" {
		t.Error(diff)
	}
}
