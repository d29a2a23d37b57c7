package usagelog

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

var web = Subject{Service: "shop_web", Stack: "shop", Name: "1"}

func keysNamed(names ...string) Keys {
	return func() (keys [][]byte, _ error) {
		for _, name := range names {
			keys = append(keys, []byte(name))
		}
		return keys, nil
	}
}

func unsealed(dir string) *Log {
	l := New(dir, slog.New(slog.DiscardHandler))
	l.Unseal(keysNamed("first"))
	return l
}

// run runs a log as a daemon does, until stop is called.
func run(t *testing.T, dir string) (l *Log, stop func()) {
	t.Helper()
	l = unsealed(dir)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- l.Run(ctx) }()
	return l, func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// fill adds one sample in each of some minutes, with their values as memory.
func fill(l *Log, pages ...int64) {
	for _, n := range pages {
		l.AddSample(web, Sample{MemoryPages: n})
		time.Sleep(time.Minute)
		synctest.Wait()
	}
}

func last(t testing.TB, l *Log, d time.Duration) *skepv1.UsageHistoryAnswer {
	t.Helper()
	q, err := usagehistory.Period(time.Now().Add(-d), time.Time{}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	answer, err := l.Answer(t.Context(), q)
	if err != nil {
		t.Fatal(err)
	}
	return answer
}

// wantPages checks the memory of the only subject in the last minutes, and the current one.
func wantPages(t *testing.T, l *Log, want ...float32) {
	t.Helper()
	var got []float32
	for _, u := range last(t, l, time.Duration(len(want)-1)*time.Minute).GetUsage() {
		for _, bytes := range u.GetSeries().GetPeakMemoryBytes() {
			got = append(got, min(bytes, bytes/PageSize)) // unknown stays -1
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("pages: %v, want %v", got, want)
	}
}

func TestPeaksSurviveAWeekAndARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l, stop := run(t, dir)
		for _, cpu := range []int64{0, 0, 3000, 0, -1, 1000} {
			l.AddSample(web, Sample{MilliCPUs: cpu, MemoryPages: cpu, NetworkBytesPerSecond: -1})
		}
		l.AddStart(web)
		l.AddMemoryKill(web)
		slow := Requests{Errors: 1, Slowest: 3 * time.Second}
		slow.Latencies.Count(slow.Slowest)
		l.AddRequests("shop_web", "shop.test", slow)
		l.AddRequests("shop_web", "shop.test", slow)
		stop()

		l, stop = run(t, dir)
		defer stop()
		time.Sleep(usagehistory.Retention - time.Minute)
		answer := last(t, l, usagehistory.Retention)
		u, r := answer.GetUsage()[0].GetSeries(), answer.GetRoutes()[0].GetSeries()
		const at = 1 // the first step began before the log
		got := fmt.Sprintf("%.1f %.1f %.0f %v %v %v, %v %v %v", u.GetPeakCpus()[at], u.GetAverageCpus()[at], u.GetPeakMemoryBytes()[at]/PageSize,
			u.GetPeakNetworkBytesPerSecond()[at], u.GetStarts()[at], u.GetMemoryKills()[at], r.GetRequests()[at], r.GetErrors()[at],
			r.GetSlowestSeconds()[at])
		if want := "3.0 0.8 3000 -1 1 1, 2 2 3"; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}

		for range 8 * 24 {
			fill(l, 1)
			time.Sleep(59 * time.Minute)
		}
		files, err := storedFiles(dir)
		if most := keptHours + 1; err != nil || len(files) != most {
			t.Errorf("%d files after eight more days, want %d: %v", len(files), most, err)
		}
	})
}

func TestIncidentSurvivesACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l, stop := run(t, dir)
		defer stop()
		for range 3 {
			l.AddMemoryKill(web)
			l.AddRequests("shop_web", "shop.test", Requests{Errors: 1, Latencies: [...]uint64{5, 11: 0}})
			time.Sleep(incidentDelay)
			synctest.Wait()
		}
		l.AddRequests("shop_web", "shop.test", Requests{Latencies: [...]uint64{1, 11: 0}})
		for log, want := range map[*Log]string{l: "[3] [3] [16]", unsealed(dir): "[3] [3] [15]"} {
			answer := last(t, log, time.Second)
			u, r := answer.GetUsage()[0].GetSeries(), answer.GetRoutes()[0].GetSeries()
			if got := fmt.Sprint(u.GetMemoryKills(), r.GetErrors(), r.GetPeakRequestsPerMinute()); got != want {
				t.Errorf("kills, errors and requests: %s, want %s", got, want)
			}
		}
	})
}

func TestDowntimeIsAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l, stop := run(t, dir)
		fill(l, 1, 2)
		stop()
		time.Sleep(2 * time.Minute)
		l, stop = run(t, dir)
		defer stop()
		fill(l, 3)
		l.AddSample(web, Sample{MemoryPages: 4})
		wantPages(t, l, 1, 2, -1, -1, 3, 4)
	})
}

func TestHistoryNeedsTheKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		l, stop := run(t, dir)
		defer stop()
		fill(l, 1)
		l.Unseal(keysNamed())
		fill(l, 2)
		l.Unseal(keysNamed("second", "first"))
		fill(l, 3)
		l.Unseal(keysNamed("second"))
		wantPages(t, l, 1, -1, 3, -1)

		l.Unseal(keysNamed("first"))
		if answer := last(t, l, time.Hour); len(answer.GetUsage()) > 0 {
			t.Errorf("the replaced key opens %v", answer)
		}
		files, _ := storedFiles(dir)
		for _, f := range files {
			if data, err := f.read(); err != nil || bytes.Contains(data, []byte(web.Service)) {
				t.Errorf("%s has the name of the service: %v", f.path, err)
			}
		}
	})
}

func TestDamageLosesTheRestOfOneFile(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"truncated":   func(data []byte) []byte { return data[:len(data)-3] },
		"overwritten": func(data []byte) []byte { return append(data[:len(data)-1], 0x55) },
		"zeros":       func(data []byte) []byte { return append(data[:len(data)-9], make([]byte, 4096)...) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := t.TempDir()
				time.Sleep(58 * time.Minute)
				l, stop := run(t, dir)
				defer stop()
				fill(l, 1, 2, 3)
				files, _ := storedFiles(dir)
				data, err := os.ReadFile(files[0].path)
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(files[0].path, damage(data), 0o600); err != nil {
					t.Fatal(err)
				}
				wantPages(t, l, 1, -1, 3, -1)
			})
		})
	}
}

func TestFullDiskLosesItsMinutes(t *testing.T) {
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=64k"); err != nil {
		t.Skip("mounting needs root:", err)
	}
	defer unix.Unmount(disk, unix.MNT_DETACH)
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(59 * time.Minute)
		l, stop := run(t, disk+"/history")
		defer stop()
		fill(l, 1)
		if os.WriteFile(disk+"/filler", make([]byte, 1<<20), 0o600) == nil {
			t.Fatal("the disk is not full")
		}
		if l.Unseal(keysNamed("second", "first")) {
			t.Error("the old key would be discarded")
		}
		fill(l, 2, 3)
		if err := os.Remove(disk + "/filler"); err != nil {
			t.Fatal(err)
		}
		fill(l, 4)
		wantPages(t, l, 1, -1, -1, 4, -1)
		if files, _ := storedFiles(l.dir); len(files) != 2 {
			t.Errorf("failed writes have left files: %v", files)
		}
	})
}

func TestSizeIsBounded(t *testing.T) {
	dir, now := t.TempDir(), time.Now().Truncate(time.Hour)
	for ago := range 10 {
		path := filepath.Join(dir, now.Add(-time.Duration(ago)*time.Hour).UTC().Format(hourLayout)+"-1")
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Truncate(path, MaxBytes/4); err != nil {
			t.Fatal(err)
		}
	}
	if err := prune(dir); err != nil {
		t.Fatal(err)
	}
	if files, _ := storedFiles(dir); len(files) != 4 || !files[3].hour.Equal(now) {
		t.Errorf("%v, want the newest four", files)
	}
}

func TestAnswerFollowsTheManagersClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, stop := run(t, t.TempDir())
		defer stop()
		fill(l, 1)
		managers := time.Now().Add(5 * time.Hour)
		q, _ := usagehistory.Period(managers.Add(-time.Minute), time.Time{}, managers)
		answer, err := l.Answer(t.Context(), q)
		if err != nil || len(answer.GetUsage()) != 1 || answer.GetUsage()[0].GetSeries().GetPeakMemoryBytes()[0] != PageSize {
			t.Errorf("%v, %v", answer, err)
		}
	})
}

func TestOneOffContainersAreBounded(t *testing.T) {
	l := New(t.TempDir(), nil)
	for i := range 10 * maxStandalone {
		l.AddStart(Subject{Name: fmt.Sprint("run-", i)})
	}
	l.AddStart(web)
	if got := len(last(t, l, time.Hour).GetUsage()); got != maxStandalone+1 {
		t.Errorf("%d series, want %d containers and the replica", got, maxStandalone)
	}
}

func FuzzDecodeRecords(f *testing.F) {
	m := newMinute(1)
	m.usageOf(web).starts++
	m.routes[web] = Requests{Errors: 1}
	seed, _ := proto.Marshal(m.record(map[Subject]uint64{}))
	f.Add(seed)
	f.Fuzz(func(_ *testing.T, data []byte) {
		key, record := []byte("key"), new(skepv1.UsageMinute)
		_ = proto.Unmarshal(data, record) // what it has decoded is used
		sealed, _ := appendRecord(nil, record, key)
		data = slices.Concat(sealed, data) // as a record, and as the rest of a file
		s := newSummary(&skepv1.UsageHistoryQuery{StepMinutes: 1, Steps: 10}, 0)
		var subjects []*totals
		for record := range decodeRecords(data, [][]byte{key}) {
			subjects = s.add(record, subjects)
		}
	})
}

// busyMinute adds the samples of 100 replicas, and requests to ten routes.
func busyMinute(l *Log) {
	for i := range 100 {
		of := Subject{Service: fmt.Sprint("shop_part", i/10), Stack: "shop", Name: fmt.Sprint(i%10 + 1)}
		l.AddSample(of, Sample{rand.Int64N(1000), rand.Int64N(1 << 18), rand.Int64N(1 << 20)})
		if i%10 == 0 {
			l.AddRequests(of.Service, "shop.test/"+of.Service, Requests{Latencies: [...]uint64{900, 300, 50, 11: 0}, Slowest: time.Second})
		}
	}
}

// BenchmarkWeek reads a week of 100 replicas and ten routes, and prints its size on disk.
func BenchmarkWeek(b *testing.B) {
	l := unsealed(b.TempDir())
	for at := time.Now().Add(-usagehistory.Retention); at.Before(time.Now()); at = at.Add(time.Minute) {
		l.flush(at, true)
		busyMinute(l)
	}
	for b.Loop() {
		if n := len(last(b, l, usagehistory.Retention).GetUsage()); n != 100 {
			b.Fatalf("%d replicas", n)
		}
	}
	files, _ := storedFiles(l.dir)
	var size int64
	for _, f := range files {
		size += f.size
	}
	b.ReportMetric(float64(size)/1e6, "MB-on-disk")
}

// BenchmarkMinute measures the work of one minute with 100 replicas, and prints the memory that stays in use.
func BenchmarkMinute(b *testing.B) {
	heap := func() float64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}
	before := heap()
	l := unsealed(b.TempDir())
	for b.Loop() {
		l.flush(time.Now(), true)
		for range 6 {
			busyMinute(l)
		}
	}
	b.ReportMetric((heap()-before)/1e3, "kB-in-use")
	runtime.KeepAlive(l)
}
