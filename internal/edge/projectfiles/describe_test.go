package projectfiles_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/edge/projectfiles"
)

// TestRestoredVolumeIsNotCalledEmpty has a volume that no task has used yet.
func TestRestoredVolumeIsNotCalledEmpty(t *testing.T) {
	for restored, want := range map[string]string{"other": "volume s_data, new and empty", "s_data": "volume s_data, which keeps its data"} {
		plan, err := projectfiles.New(t.Context(), load(t, "./data:/data", nil), projectfiles.State{Unused: map[string]bool{restored: true}})
		check(t, err)
		if got := plan.Conversions(); len(got) != 1 || got[0].Becomes != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
