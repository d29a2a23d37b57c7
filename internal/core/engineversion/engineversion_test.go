package engineversion

import "testing"

func TestEngineVersion(t *testing.T) {
	for skep, want := range map[string]string{
		"0.27.0":               "29.6.0+skep.0.27.0",
		"0.27.0+47ddac7":       "29.6.0+skep.0.27.0.47ddac7",
		"0.27.0+47ddac7-dirty": "29.6.0+skep.0.27.0.47ddac7-dirty",
	} {
		if got := Of(skep); got != want {
			t.Errorf("the engine version of %s is %s, want %s", skep, got, want)
		}
		for _, reported := range []string{want, skep} { // by this version, and by an earlier one
			if got := Skep(reported); got != skep {
				t.Errorf("Skep's part of %s is %s, want %s", reported, got, skep)
			}
		}
	}
}
