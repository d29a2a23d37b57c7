package ui_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// What ten open pages of 1,000 tasks may cost a manager while nothing changes. The test allows more CPU time
// by the factor crowded, since other tests run concurrently.
const (
	quietMemory = 20 << 20
	quietShare  = 0.02 // of a CPU core
	crowded     = 3
)

// nowhere takes a stream and keeps nothing.
type nowhere struct{}

func (nowhere) Header() http.Header         { return http.Header{} }
func (nowhere) Write(p []byte) (int, error) { return len(p), nil }
func (nowhere) WriteHeader(int)             {}
func (nowhere) Flush()                      {}

// spent returns the CPU time and the memory that this process has used.
func spent(t *testing.T) (cpu time.Duration, memory uint64) {
	t.Helper()
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return time.Duration(r.Utime.Nano() + r.Stime.Nano()), m.HeapInuse + m.StackInuse
}

// TestQuietPages has ten pages open for half a minute of their time.
func TestQuietPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newHandler(t)
		b.change(t, func(tx *store.Tx) error {
			for n := range 100 {
				s, host := service(fmt.Sprintf("shop_part%d", n), 10), node(fmt.Sprintf("n%d", n))
				if err := tx.Create(s); err != nil {
					return err
				}
				if err := tx.Create(host); err != nil {
					return err
				}
				for slot := range uint64(10) {
					k := task(fmt.Sprintf("t%d.%d", n, slot), s, slot+1, api.TaskState_RUNNING)
					k.NodeId = host.GetId()
					if err := tx.Create(k); err != nil {
						return err
					}
				}
			}
			return nil
		})
		const open = 30 * time.Second
		before, empty := spent(t)
		for range 10 {
			go b.Config.Handler.ServeHTTP(nowhere{}, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/skep/v1/ui/live/overview", nil))
		}
		time.Sleep(open)
		after, full := spent(t)
		share := (after - before).Seconds() / open.Seconds()
		t.Logf("ten quiet pages take %.1f%% of a core and %d KB", share*100, int64(full-empty)/1024)
		isSlow := share > crowded*quietShare && !fixture.RaceEnabled() // which takes ten times the CPU time
		if isSlow || full > empty+quietMemory {
			t.Errorf("at most %.0f%% and %d KB", quietShare*100, quietMemory/1024)
		}
	})
}
