package harness

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// GrowthLimit is the factor by which the CPU time may grow for ten times the size.
const GrowthLimit = 15

// CPUTime returns the CPU time of a process, and that of its children which have ended.
func CPUTime(t *testing.T, pid int) (own, children time.Duration) {
	t.Helper()
	const tick = 10 * time.Millisecond
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	var user, system, childUser, childSystem int64
	if _, err := fmt.Sscan(strings.Join(strings.Fields(rest)[11:], " "), &user, &system, &childUser, &childSystem); err != nil {
		t.Fatal(err)
	}
	return time.Duration(user+system) * tick, time.Duration(childUser+childSystem) * tick
}

// WriteUsageHistory gives a node a week of the usage of the service shop_web.
func (s *Swarm) WriteUsageHistory(t *testing.T, node string, replicas int) {
	t.Helper()
	dir := filepath.Join(s.Node(t, node).Dir, "data", "history")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	key := TaskKeys(t, filepath.Dir(dir))[0]
	for ago := 1; ago <= 7*24; ago++ {
		writeHour(t, dir, time.Now().Add(-time.Duration(ago)*time.Hour).Truncate(time.Hour), replicas, key)
	}
}

// TaskKeys returns the keys of the records of a node without autolock, the current one first.
func TaskKeys(t *testing.T, dataRoot string) [][]byte {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "certificates")
	Run(t, "cp", "-r", filepath.Join(dataRoot, "swarm", "certificates"), dir) // the store may write
	store := keystore.New(dir)
	if _, err := store.Load(nil); err != nil {
		t.Fatal(err)
	}
	keys, err := store.TaskKeys()
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// writeHour writes a file of the usage history, as docs/format/files.md describes it.
func writeHour(t *testing.T, dir string, hour time.Time, replicas int, key []byte) {
	t.Helper()
	var file []byte
	for minute := range int64(60) {
		record := &skepv1.UsageMinute{Minute: hour.Unix()/60 + minute}
		for slot := range uint64(replicas) {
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
		data, err = raftstore.Seal(key, data)
		if err != nil {
			t.Fatal(err)
		}
		file = binary.LittleEndian.AppendUint32(file, uint32(len(data)))
		file = append(file, data...)
	}
	if err := os.WriteFile(filepath.Join(dir, hour.UTC().Format("2006010215")+"-1"), file, 0o600); err != nil {
		t.Fatal(err)
	}
}
