// Package seed gives random tests their seed, and says in their logs how to play the same again. It keeps nothing. What
// a test makes of its seed is the test's own.
package seed

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// For returns the seed of a random test: SKEP_SEED, or else one from the clock. The test's log says how to play the same
// again.
func For(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if text := os.Getenv("SKEP_SEED"); text != "" { //nolint:forbidigo // only tests call it
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("SKEP_SEED: %v", err)
		}
	}
	t.Logf("SKEP_SEED=%d plays the same again", seed)
	return seed
}
