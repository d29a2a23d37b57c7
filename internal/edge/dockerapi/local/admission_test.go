package local

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
)

// TestRulesForContainers sends what docker run and docker compose up do through the rules for services.
func TestRulesForContainers(t *testing.T) {
	for _, c := range []struct{ rule, value, request, want string }{
		{"no-bind-mounts", "", `{"HostConfig":{"Binds":["/etc:/host:ro","data:/data"]}}`, "the bind mount of /etc"},
		{"no-bind-mounts", "", `{"HostConfig":{"Mounts":[{"Type":"bind","Source":"/srv","Target":"/x"}]}}`, "the bind mount of /srv"},
		{"no-bind-mounts", "/srv", `{"HostConfig":{"Binds":["/srv/www:/www"]}}`, ""},
		{"no-bind-mounts", "", `{"HostConfig":{"Binds":["data:/data"],"Mounts":[{"Type":"volume","Source":"v","Target":"/x"}]}}`, ""},
		{
			"no-bind-mounts", "",
			`{"HostConfig":{"Mounts":[{"Type":"volume","Source":"v","VolumeOptions":{"DriverConfig":{"Options":{"type":"none","o":"bind","device":"/etc"}}}}]}}`,
			"a volume that mounts /etc",
		},
		{"no-added-capabilities", "", `{"HostConfig":{"CapAdd":["NET_ADMIN"]}}`, "the capability NET_ADMIN"},
		{"no-added-capabilities", "NET_ADMIN", `{"HostConfig":{"Privileged":true}}`, "the capability ALL"},
		{"no-low-ports", "", `{"HostConfig":{"PortBindings":{"80/tcp":[{"HostPort":"80"}]}}}`, "the published port 80"},
		{"no-low-ports", "", `{"HostConfig":{"PortBindings":{"80/tcp":[{"HostPort":"8080"},{"HostPort":""}]}}}`, ""},
		{"no-host-network", "", `{"HostConfig":{"NetworkMode":"host"}}`, "the network host"},
		{"no-host-network", "", `{"HostConfig":{"NetworkMode":"bridge"}}`, ""},
		{"limits-required", "", `{"HostConfig":{"Memory":1048576}}`, "a limit for cpus"},
		{"limits-required", "", `{"HostConfig":{"Memory":1048576,"NanoCpus":1000000}}`, ""},
		{"limits-required", "pids", `{"HostConfig":{"PidsLimit":10}}`, ""},
		{"no-root", "", `{"User":"0:0"}`, "the user 0:0"},
		{"allowed-registries", "registry.test", `{"Image":"nginx:1"}`, "image nginx:1 from docker.io"},
		{
			"allowed-registries", "registry.test",
			`{"Image":"registry.test/a:1","HostConfig":{"Mounts":[{"Type":"image","Source":"nginx:1","Target":"/x"}]}}`,
			"image nginx:1 from docker.io",
		},
		{
			"no-floating-tags", "",
			`{"Image":"nginx","Labels":{"com.docker.compose.project":"shop","com.docker.compose.service":"web"}}`,
			"container shop_web: ",
		},
		{"no-floating-tags", "", `{"Image":"nginx"}`, "container tool: "},
	} {
		req := new(createRequest)
		for _, text := range []string{`{"Image":"app:1","HostConfig":{}}`, c.request} {
			if err := json.Unmarshal([]byte(text), req); err != nil {
				t.Fatal(err)
			}
		}
		rule := &skepv1.RuleSetting{Rule: c.rule}
		if c.value != "" {
			rule.Values = []string{c.value}
		}
		set, err := admissionrules.Read(rule)
		if err != nil {
			t.Fatal(err)
		}
		spec := asService("tool", req)
		found := admissionrules.Set{Admission: &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{set}}}.CheckContainer(spec, false)
		refusal := admissionrules.Refusal(spec.GetAnnotations().GetName(), found)
		if refusal == nil {
			refusal = errors.New("")
		}
		if got := refusal.Error(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s %s of %s: %q, want %q", c.rule, c.value, c.request, got, c.want)
		}
	}
}
