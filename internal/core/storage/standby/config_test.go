package standby_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/standby"
)

func TestConfigOf(t *testing.T) {
	for _, c := range []struct{ interval, pause, want string }{
		{"", "", "{0s 0s} <nil>"},
		{"1m", "", "{1m0s 2s} <nil>"},
		{"5s", "500ms", "{5s 500ms} <nil>"},
		{"true", "", `from 5s to 24h, such as 1m, not "true"`},
		{"60", "", "from 5s to 24h"},
		{"1s", "", "from 5s to 24h"},
		{"1h", "1m", "from 200ms to 30s"},
		{"10s", "6s", "at most half"},
		{"", "1s", "needs the label skep.standby"},
	} {
		got := fmt.Sprintln(standby.ConfigOf(map[string]string{volumespec.StandbyIntervalLabel: c.interval, volumespec.StandbyPauseLabel: c.pause}))
		if !strings.Contains(got, c.want) {
			t.Errorf("interval %q, pause %q: %s, want %s", c.interval, c.pause, got, c.want)
		}
	}
}
