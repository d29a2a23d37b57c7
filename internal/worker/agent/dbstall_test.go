package agent

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Only the first write waits for a stalled disk, and all take effect in their order when it recovers.
func TestStalledWritesKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var guard stallGuard
		var written []int
		thawed, began := make(chan struct{}), time.Now()
		write := func(n int) error {
			return guard.do(func() error {
				<-thawed
				written = append(written, n)
				return nil
			})
		}
		for n := range 5 {
			if err := write(n); !errors.Is(err, errDiskHangs) || time.Since(began) != hangTimeout {
				t.Fatalf("write %d returned %v after %s", n, err, time.Since(began))
			}
		}
		close(thawed)
		synctest.Wait()
		if err := write(5); err != nil || !slices.Equal(written, []int{0, 1, 2, 3, 4, 5}) {
			t.Errorf("after the thaw: %v, and the order is %v", err, written)
		}
	})
}
