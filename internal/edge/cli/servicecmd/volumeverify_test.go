package servicecmd

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestDescribeVerification(t *testing.T) {
	const counts = "verified the names and sizes of 2 of 3 files, and 40B of 50B of their contents"
	for want, v := range map[string]*skepv1.StandbyVerification{
		"warning: the copy is not verified: why": {Error: "why"},

		counts + "\nwarning: a part of the copy is not verified: why\nwarning: \"data/\\n\" is damaged": {
			Files: 3, CheckedFiles: 2, Bytes: 50, VerifiedBytes: 40, Error: "why", Damaged: []string{"data/\n"},
		},
	} {
		if got := strings.Join(describeVerification(v), "\n"); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}
