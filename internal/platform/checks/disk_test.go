package checks

import (
	"log/slog"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestIsLittle(t *testing.T) {
	const mega, giga = uint64(1) << 20, uint64(1) << 30
	for name, c := range map[string]struct {
		free, size uint64
		want       bool
	}{
		"half of a small disk":       {10 * giga, 20 * giga, false},
		"the last of a small disk":   {900 * mega, 20 * giga, true},
		"a twentieth of a large one": {200 * giga, 8000 * giga, false},
		"the last of a large one":    {9 * giga, 8000 * giga, true},
		"no room for the raft log":   {400 * mega, 1 * giga, true},
	} {
		if got := isLittle(c.free, c.size); got != c.want {
			t.Errorf("%s: little is %v", name, got)
		}
	}
}

func TestPruneMarks(t *testing.T) {
	const mega, giga = uint64(1) << 20, uint64(1) << 30
	for name, c := range map[string]struct {
		free, size        uint64
		starts, continues bool
	}{
		"14 %":                   {14 * giga, 100 * giga, true, true},
		"15 %":                   {15 * giga, 100 * giga, false, true},
		"25 %":                   {25 * giga, 100 * giga, false, false},
		"19 GiB of a large disk": {19 * giga, 1000 * giga, true, true},
		"20 GiB of a large disk": {20 * giga, 1000 * giga, false, true},
		"30 GiB of a large disk": {30 * giga, 1000 * giga, false, false},
		"low on a tiny disk":     {500 * mega, 2 * giga, true, true},
		"almost low":             {600 * mega, 2 * giga, false, true},
	} {
		if starts, continues := pruneMarks(c.free, c.size); starts != c.starts || continues != c.continues {
			t.Errorf("%s: starts is %v, and continues is %v", name, starts, continues)
		}
	}
}

type largeVolume struct{}

func (largeVolume) SpaceUsers() string  { return "volumes 1MB" }
func (largeVolume) SpaceRemedy() string { return "delete files" }

func TestFullDiskNamesWhatTakesTheSpace(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir := t.TempDir()
	if err := unix.Mount("disk", dir, "tmpfs", 0, "size=2m"); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, 0)
	want := func(usage SpaceUsage, text string) {
		t.Helper()
		l := New(Space(dir, usage, slog.New(slog.DiscardHandler)))
		l.probe(t.Context(), l.entries[0])
		if got := l.Findings(); len(got) != 1 || got[0].Text != "writes of images, logs and the swarm's state "+text {
			t.Errorf("got %+v, want %s", got, text)
		}
	}
	want(nil, "will soon fail: little space is left on the disk of "+dir+"; free space: `skep disk` shows what uses it")
	if err := os.WriteFile(dir+"/big", make([]byte, 2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	want(largeVolume{}, "fail: the disk of "+dir+" is full (volumes 1MB); delete files")
}
