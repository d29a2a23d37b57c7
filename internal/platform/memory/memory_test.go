package memory

import (
	"fmt"
	"os"
	"runtime"
	"runtime/metrics"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// resident returns how much of a kind of memory this process has, in kB.
func resident(t *testing.T, kind string) int {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, found := strings.Cut(string(status), kind+":")
	if !found {
		t.Fatalf("no %s in %s", kind, status)
	}
	var kb int
	if _, err := fmt.Sscan(rest, &kb); err != nil {
		t.Fatal(err)
	}
	return kb
}

func TestGiveBack(t *testing.T) {
	lots := make([]byte, 64<<20)
	for i := range lots {
		lots[i] = 1
	}
	runtime.KeepAlive(lots)
	anonymous, file := resident(t, "RssAnon"), resident(t, "RssFile")
	giveBack()
	if now := resident(t, "RssAnon"); now > anonymous-50<<10 {
		t.Errorf("%d kB of the heap are left of %d", now, anonymous)
	}
	if now := resident(t, "RssFile"); now > file*3/4 {
		t.Errorf("%d kB of the program are left of %d", now, file)
	}
}

func TestIdleAfterWork(t *testing.T) {
	const mb = 1 << 20
	var h habits
	for i, look := range []struct {
		allocated uint64 // since the last look
		live      uint64
		want      bool
		because   string
	}{
		{30 * mb, 10 * mb, false, "it starts"},
		{mb / 2, 10 * mb, true, "the start is over"},
		{mb / 2, 10 * mb, false, "it has given back what there was"},
		{2 * mb, 10 * mb, false, "it works"},
		{mb, 10 * mb, true, "the work is over"},
		{400 * mb, 640 * mb, false, "it works"},
		{10 * mb, 640 * mb, true, "so little is nothing for this heap"},
		{15 * mb, 640 * mb, false, "what it allocated since is not worth a collection"},
	} {
		now := heap{allocated: h.looked + look.allocated, live: look.live}
		if got := h.idleAfterWork(now); got != look.want {
			t.Errorf("look %d: %v, want %v, as %s", i, got, look.want, look.because)
		}
	}
}

// Pages that differ from the file must stay: the file would come back in their place.
func TestUnchanged(t *testing.T) {
	const smaps = `00400000-01a19000 r-xp 00000000 fe:00 1314 /opt/a program/skep
Size:              22628 kB
Anonymous:             0 kB
01a19000-0330b000 r--p 01619000 fe:00 1314 /opt/a program/skep
Anonymous:             4 kB
AnonHugePages:         0 kB
0330b000-033d9000 rw-p 02f0b000 fe:00 1314 /opt/a program/skep
Anonymous:             0 kB
7fb4d2c03000-7fb4d2ce7000 r--p 00000000 fe:00 77 /var/lib/skep/tasks.db
Anonymous:             0 kB
7ffc1b1d0000-7ffc1b1f1000 r--p 00000000 00:00 0
Anonymous:             0 kB
7ffc1b200000-7ffc1b201000 r--p 02f0b000 fe:00 1314 /opt/a program/skep
Anonymous:             0 kB
`
	got, err := unchanged(strings.NewReader(smaps), "/opt/a program/skep")
	want := []space{{0x400000, 0x1a19000}, {0x7ffc1b200000, 0x7ffc1b201000}}
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(space{})); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

func TestGarbageSuitsTheHeap(t *testing.T) {
	for live, want := range map[uint64]int{0: 400, 16 << 20: 200, 255 << 20: 100, 1 << 30: 50, 4 << 30: 40} {
		if got := garbageFor(live); got != want {
			t.Errorf("%d MB: %d %%, want %d %%", live>>20, got, want)
		}
	}
}

func TestPaceFollowsTheHeap(t *testing.T) {
	t.Setenv("GOGC", "") // restores it afterwards
	if err := os.Unsetenv("GOGC"); err != nil {
		t.Fatal(err)
	}
	await := func(want uint64) {
		t.Helper()
		percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); runtime.GC() {
			if metrics.Read(percent); percent[0].Value.Uint64() == want {
				return
			}
		}
		t.Fatalf("%d %% of garbage, want %d %%", percent[0].Value.Uint64(), want)
	}
	Pace(t.Context())
	await(ample)
	lots := make([]byte, 2*leastGarbage)
	await(usual)
	runtime.KeepAlive(lots)
	await(ample)
}
