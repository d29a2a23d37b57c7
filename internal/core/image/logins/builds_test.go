package logins

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestBuildsPreferTheirOwnLogins(t *testing.T) {
	stored := []*skepv1.RegistryLogin{{Registry: Hub, Password: "hub"}, {Registry: "a.test", Password: "a"}, {Registry: "b.test", Password: "b"}}
	given := encode(map[string]any{"https://a.test/v1/": map[string]string{"password": "own"}, "b.test": map[string]string{}})
	type login struct{ Password string }
	var got map[string]login
	err := json.Unmarshal(unwrap(AddToConfig(given, stored)), &got)
	if err != nil || !maps.Equal(got, map[string]login{"index.docker.io": {"hub"}, "a.test": {"own"}, "b.test": {"b"}}) {
		t.Errorf("got %v, %v", got, err)
	}
}
