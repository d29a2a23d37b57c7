package plugins

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	plugintypes "github.com/moby/moby/api/types/plugin"
)

func TestHostDirectoryAsPropagatedMount(t *testing.T) {
	m, host := &Manager{cfg: Config{Dir: t.TempDir()}}, t.TempDir()
	r := &record{Plugin: plugintypes.Plugin{
		ID: "0123456789abcdef", Config: plugintypes.Config{PropagatedMount: "/data"},
		Settings: plugintypes.Settings{Mounts: []plugintypes.Mount{{Type: "bind", Source: &host, Destination: "/data/"}}},
	}}
	wantSource := func(want string) {
		t.Helper()
		mounts, err := m.mounts(r)
		var got []string
		for _, one := range mounts {
			if one.Destination == "/data" && slices.Contains(one.Options, "rshared") {
				got = append(got, one.Source)
			}
		}
		if err != nil || !slices.Equal(got, []string{want}) || m.endpoint(r).PropagatedDir != want {
			t.Errorf("the mounts are %v, %v; want %s at /data", mounts, err, want)
		}
	}
	wantSource(host)

	// A plugin that has run with a directory of its own keeps the data in it.
	own := filepath.Join(m.dir(r), propagatedDir)
	if err := os.MkdirAll(own, 0o755); err != nil {
		t.Fatal(err)
	}
	wantSource(own)
}
