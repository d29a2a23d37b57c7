package plugins

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	plugintypes "github.com/moby/moby/api/types/plugin"
)

func sampleConfig(t *testing.T) *plugintypes.Config {
	t.Helper()
	c := new(plugintypes.Config)
	if err := json.Unmarshal([]byte(`{
		"args": {"name": "args", "settable": ["value"], "value": ["-a"]},
		"env": [{"name": "DEBUG", "settable": ["value"], "value": "0"}, {"name": "FIXED", "value": "1"}],
		"mounts": [{"name": "state", "settable": ["source"], "source": "/var/state"}],
		"linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"name": "dev", "settable": ["path"], "path": "/dev/fuse"}]},
		"network": {"type": "host"}}`), c); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestSettings(t *testing.T) {
	c := sampleConfig(t)
	for _, tc := range []struct {
		settings, changes []string
		err               string
	}{
		{settings: []string{"DEBUG=0", "args=-a"}, changes: []string{}},
		{
			settings: []string{"args=-b  -c", "DEBUG.value=a=b", "state=/x", "dev.path=/dev/y", "NEW=1", "bare"},
			changes:  []string{"DEBUG=a=b", "NEW=1", "state.source=/x", "dev.path=/dev/y", "args=-b -c"},
		},
		{settings: []string{"FIXED=2"}, err: `"FIXED" is not settable`},
		{settings: []string{"stat.source=/x"}, err: `setting "stat.source" not found`},
		{settings: []string{"=x"}, err: "not of the form"},
	} {
		s, err := deployedSettings(c, tc.settings)
		if tc.err != "" || err != nil {
			if err == nil || tc.err == "" || !strings.Contains(err.Error(), tc.err) {
				t.Errorf("%q: %v, want %q", tc.settings, err, tc.err)
			}
			continue
		}
		if diff := cmp.Diff(tc.changes, changes(&record{Plugin: plugintypes.Plugin{Config: *c, Settings: s}})); diff != "" {
			t.Errorf("%q (-want +got):\n%s", tc.settings, diff)
		}
	}
	if diff := cmp.Diff(sampleConfig(t), c); diff != "" {
		t.Errorf("settings have changed the configuration:\n%s", diff)
	}
}

func TestCheckPrivileges(t *testing.T) {
	c := sampleConfig(t)
	needed := privileges(c)
	reordered := plugintypes.Privileges{needed[3], needed[2], needed[1], needed[0]}
	if err := checkPrivileges(c, reordered); err != nil {
		t.Error(err)
	}
	const want = "incorrect privileges: the plugin needs [capabilities CAP_SYS_ADMIN, device /dev/fuse, mount /var/state, network host]"
	if err := checkPrivileges(c, needed[1:]); err == nil || err.Error() != want {
		t.Errorf("without the first: %v", err)
	}
}
