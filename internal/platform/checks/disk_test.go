package checks

import "testing"

func TestIsLittle(t *testing.T) {
	const mega, giga = uint64(1) << 20, uint64(1) << 30
	for name, c := range map[string]struct {
		free, size uint64
		want       bool
	}{
		"half of a small disk":       {10 * giga, 20 * giga, false},
		"the last of a small disk":   {900 * mega, 20 * giga, true},
		"a twentieth of a large one": {200 * giga, 8000 * giga, false},
		"the last of a large one":    {9 * giga, 8000 * giga, true},
		"no room for the raft log":   {400 * mega, 1 * giga, true},
	} {
		if got := isLittle(c.free, c.size); got != c.want {
			t.Errorf("%s: little is %v", name, got)
		}
	}
}
