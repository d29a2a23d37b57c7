package admissionrules_test

import (
	"testing"

	"github.com/skep-dev/skep/internal/core/access/admissionrules"
)

func TestStartsAs(t *testing.T) {
	for user, want := range map[string][2]bool{ // root, known
		"root": {true, true}, "0:5": {true, true}, "00": {true, true}, "+0": {true, true}, "-0": {true, true},
		"70": {false, true}, "postgres": {false, false}, "": {false, false},
	} {
		if root, known := admissionrules.StartsAs(user); [2]bool{root, known} != want {
			t.Errorf("%q: root %t, known %t, want %v", user, root, known, want)
		}
	}
}
