package https

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// TestBenchHistory times `skep top` on a worker that has a week of 100 replicas.
func TestBenchHistory(t *testing.T) {
	if os.Getenv("SKEP_BENCH") == "" {
		t.Skip("set SKEP_BENCH=1")
	}
	s := harness.NewSwarm(t, 1, 1)
	dir := filepath.Join(s.Node(t, "w1").Dir, "data", "history")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for ago := 1; ago <= 7*24; ago++ {
		writeHour(t, dir, time.Now().Add(-time.Duration(ago)*time.Hour).Truncate(time.Hour))
	}
	for _, command := range []string{"top --since 7d", "--json top --since 7d", "top --since 12h"} {
		var times []time.Duration
		for range 5 {
			began := time.Now()
			out, err := s.Skep(t, "m1", strings.Fields(command)...)
			times = append(times, time.Since(began))
			if err != nil || strings.Count(out, "shop_web.") != 100 {
				t.Fatalf("skep %s: %v: %.2000s", command, err, out)
			}
		}
		slices.Sort(times)
		t.Logf("skep %s: %v (median of 5)", command, times[2].Round(time.Millisecond))
	}
}

// writeHour writes a file of the usage history, as docs/format/files.md describes it.
func writeHour(t *testing.T, dir string, hour time.Time) {
	t.Helper()
	var file []byte
	for minute := range int64(60) {
		record := &skepv1.UsageMinute{Minute: hour.Unix()/60 + minute}
		for slot := range uint64(100) {
			if minute == 0 {
				record.Subjects = append(record.Subjects, &skepv1.UsageSubject{Service: "shop_web", Stack: "shop", Name: fmt.Sprint(slot + 1)})
			}
			cpu := 1 + rand.Uint64N(500)
			record.UsageRows = append(record.UsageRows, slot, cpu, 2*cpu, 1+rand.Uint64N(1<<18), 1+rand.Uint64N(1<<20), 0, 0)
		}
		data, err := proto.Marshal(record)
		if err != nil {
			t.Fatal(err)
		}
		file = binary.LittleEndian.AppendUint32(file, uint32(len(data)))
		file = binary.LittleEndian.AppendUint32(file, crc32.ChecksumIEEE(data))
		file = append(file, data...)
	}
	if err := os.WriteFile(filepath.Join(dir, hour.UTC().Format("2006010215")+"-1"), file, 0o600); err != nil {
		t.Fatal(err)
	}
}
