package servicecmd_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

func TestDeploymentAlwaysPrintsAResult(t *testing.T) {
	const valid = "{name: s, services: {a: {image: 'example.test/web:1'}}}"
	const becomesCopy = `{"steps": [{"warnings": ["x"], "warning_details": [{"code": "volume-becomes-copy", "text": "x"}]}]}`
	for name, c := range map[string]struct {
		file, flags, plan string
		registry          int
		fails             bool
		want              string
	}{
		"an invalid file":       {file: "services: [", fails: true, want: `"error": "`},
		"the plan of that":      {file: "services: [", flags: "--plan", fails: true, want: `"error": "`},
		"an unknown image":      {file: valid, registry: http.StatusNotFound, fails: true, want: `"reason": "image-unavailable"`},
		"an outage":             {file: valid, registry: http.StatusServiceUnavailable, want: `"code": "image"`},
		"an outage, from git":   {file: valid, flags: "--unattended", registry: http.StatusServiceUnavailable, fails: true, want: `"image-unavailable"`},
		"an outage, with force": {file: valid, flags: "--unattended --unattended-force", registry: http.StatusServiceUnavailable, want: `"changed": true`},
		"not found, with force": {file: valid, flags: "--unattended --unattended-force", registry: http.StatusNotFound, want: `"changed": true`},
		"before any build":      {file: "{name: s, services: {a: {image: x}, b: {build: absent}}}", flags: "--unattended", registry: http.StatusNotFound, fails: true, want: `"image-unavailable"`},
		"no active service":     {file: "{name: s, services: {a: {image: x, profiles: [p]}}}", flags: "--unattended", fails: true, want: "--profile"},
		"hidden data":           {file: valid, plan: becomesCopy, fails: true, want: `"reason": "needs-consent"`},
		"hidden data, accepted": {file: valid, flags: "--accept", plan: becomesCopy, want: `"code": "volume-becomes-copy"`},
		"hidden data, planned":  {file: valid, flags: "--plan", plan: becomesCopy, want: `"code": "volume-becomes-copy"`},
		"a plain warning":       {file: valid, plan: `{"steps": [{"warnings": ["x"]}]}`, want: `"code": "other"`},
	} {
		f, host := fakeswarm.Start(t)
		f.RegistryStatus, f.Plan = c.registry, c.plan
		if c.registry == 0 {
			c.flags += " --resolve-image=never"
		}
		out, err := clitest.Run(t, host, append(strings.Fields("--json deploy "+c.flags), clitest.WriteCompose(t, c.file))...)
		if (err != nil) != c.fails || !strings.Contains(out, c.want) || c.fails && (len(f.Networks) > 0 || !strings.Contains(out, `"changed": false`)) {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
	}
}

func TestCommitDoesNotWaitForARegistryThatOnlyNodesReach(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.RegistryStatus = http.StatusServiceUnavailable
	clitest.Must(t, host, "deploy", clitest.WriteCompose(t, "{name: s, services: {a: {image: 'example.test/web:1'}}}"))
	clitest.Must(t, host, "deploy", "--unattended", clitest.WriteCompose(t, "{name: s, services: {a: {image: 'example.test/web:2'}}}"))
}
