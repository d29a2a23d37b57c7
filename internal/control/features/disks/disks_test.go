package disks_test

import (
	"crypto/rand"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/disks"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestAutoPrune(t *testing.T) {
	state := fixture.NewState(t)
	server := disks.New(state, rand.Reader)
	for _, on := range []bool{true, false} {
		if _, err := server.SetAutoPrune(t.Context(), &skepv1.AutoPrune{On: on}); err != nil {
			t.Fatal(err)
		}
		if got, err := server.GetAutoPrune(t.Context(), nil); err != nil || got.GetOn() != on {
			t.Errorf("got %v, %v; want %v", got, err, on)
		}
	}
}
