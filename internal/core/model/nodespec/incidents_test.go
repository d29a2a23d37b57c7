package nodespec_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

func FuzzParseIncident(f *testing.F) {
	f.Add("2027-01-02T03:04:05.6Z the raft log")
	f.Add("2027-01-02T03:04:05+01:00 host")
	f.Add("daemon")
	f.Fuzz(func(t *testing.T, label string) {
		i, ok := nodespec.ParseIncident(label)
		if !ok || i.Time.Year() < 0 || i.Time.Year() > 9999 {
			return
		}
		if again, ok := nodespec.ParseIncident(i.Label()); !ok || again != i {
			t.Errorf("%q is read as %v, and then as %v", label, i, again)
		}
	})
}
