package volumes

import (
	"strings"
	"testing"
)

func TestLimitErrorNamesTheCause(t *testing.T) {
	for name, c := range map[string]struct {
		files, busyBytes int64
		want             string
	}{
		"many files beside a small database": {200_003, 1 << 20, "the volumes have 200003 files"},
		"many files beside a large database": {200_003, 5e9, `"data/app.db" with 5GB`},
		"few files on an overloaded node":    {900, 1e6, `"data/app.db" with 1MB`},
	} {
		err := workload{files: uint64(c.files), busy: map[string]int64{"data/app.db": c.busyBytes}}.limitError()
		if !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
