// Package seed provides seeds for randomized tests, and logs how to reproduce a run. It has no state. Each test
// decides how to use its seed.
package seed

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// For returns the seed of a randomized test: SKEP_SEED, or else one from the clock. It logs how to reproduce the run.
func For(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if text := os.Getenv("SKEP_SEED"); text != "" { //nolint:forbidigo // only tests call it
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("SKEP_SEED: %v", err)
		}
	}
	t.Logf("SKEP_SEED=%d reproduces this run", seed)
	return seed
}
