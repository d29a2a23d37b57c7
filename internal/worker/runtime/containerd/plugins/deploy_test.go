package plugins

import (
	"errors"
	"os"
	"testing"

	"github.com/moby/moby/api/types/events"
	plugintypes "github.com/moby/moby/api/types/plugin"

	"github.com/skep-dev/skep/internal/core/model"
)

func TestOnlyRunningPluginWaitsForMounts(t *testing.T) {
	r := &record{Plugin: plugintypes.Plugin{ID: "0123456789abcdef", Name: "far:latest", Enabled: true}}
	e := &entry{record: r}
	m := &Manager{all: map[string]*entry{r.ID: e}, cfg: Config{
		Dir: t.TempDir(), State: t.TempDir(), Publish: func(events.Message) {},
		Runtime: func(...string) []string { return []string{"true"} },
		Users:   func(string, bool) []string { return []string{"volume data"} },
	}}
	if err := os.Mkdir(m.dir(r), 0o755); err != nil {
		t.Fatal(err)
	}
	if _, err := m.disableIdle(t.Context(), r); model.KindOf(err) != model.Unavailable || e.fault != nil {
		t.Errorf("a running plugin: %v; its fault is %v", err, e.fault)
	}
	e.fault = errors.New("it has exited")
	if r, err := m.disableIdle(t.Context(), r); err != nil || r.Enabled {
		t.Errorf("a failed plugin: %v", err)
	}
}
