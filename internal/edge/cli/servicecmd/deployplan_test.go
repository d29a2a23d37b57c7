package servicecmd_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

const somePlan = `{"id":"4f1c2a77b0c93d5e","steps":[
{"kind":"network","name":"s_default","action":"keep"},
{"kind":"service","name":"s_a","action":"update","replaced":2,"added":1,"changes":[
 {"what":"image","from":"a:1","to":"a:2"},{"what":"environment KEY","from":"set","to":"set"},{"what":"environment NEW",
"from":"","to":"set"},{"what":"hostname","from":"x","to":""}]},
{"kind":"service","name":"s_b","action":"update","changes":[{"what":"update delay","from":"1s","to":"2s"}]},
{"kind":"service","name":"s_c","action":"create","added":1,"refusals":[{"filter":"constraint",
"reason":"scheduling constraints not satisfied on 1 node","nodeNames":["n1"]}]},
{"kind":"service","name":"s_job","action":"update","runsAgain":true},
{"kind":"service","name":"s_old","action":"leave"}%s]}`

func TestPlan(t *testing.T) {
	f, host := fakeswarm.Start(t)
	file := clitest.WriteCompose(t, "name: s\nservices: {a: {image: a:2}}\n")
	f.Plan = strings.Replace(somePlan, "%s", "", 1)
	got := clitest.Must(t, host, "deploy", "--resolve-image=never", "--plan", file)
	want := `update  service s_a: 2 tasks restart, 1 task starts
          image: a:1 → a:2
          environment KEY has another value
          environment NEW is new
          hostname is no longer set; it was x
update  service s_b: no task restarts
          update delay: 1s → 2s
create  service s_c: 1 task starts
          no node would run it: scheduling constraints not satisfied on 1 node (n1)
update  service s_job: the job runs again
leave   service s_old: it is not in the files; --prune removes it
1 object unchanged

to deploy exactly this, add to the command, in place of --plan: --as-planned 4f1c2a77b0c93d5e
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if len(f.Services) != 0 {
		t.Error("--plan deployed something")
	}
	if got := clitest.Must(t, host, "--json", "deploy", "--resolve-image=never", "--plan", file); !strings.Contains(got,
		`"action": "create"`) {
		t.Errorf("as JSON: %s", got)
	}
	if _, err := clitest.Run(t, host, "deploy", "--resolve-image=never", "--as-planned", "0000", file); err == nil ||
		!strings.Contains(err.Error(), "plan 0000 is out of date") || len(f.Services) != 0 {
		t.Errorf("an old plan: %v", err)
	}
	clitest.Must(t, host, "deploy", "--resolve-image=never", "--as-planned", "4f1c2a77b0c93d5e", file)
	if f.Find("s_a") == nil {
		t.Error("the plan was not carried out")
	}

	f.Plan = strings.Replace(somePlan, "%s",
		`,{"kind":"config","name":"s_conf","action":"refuse","refusal":"only updates to Labels are allowed"},
{"kind":"service","name":"s_x","action":"refuse","refusal":"service s_x already exists"}`, 1)
	for _, args := range [][]string{{"--plan", file}, {file}} {
		f.Calls = nil
		_, err := clitest.Run(t, host, append([]string{"deploy", "--resolve-image=never"}, args...)...)
		if err == nil || !strings.Contains(err.Error(),
			"config s_conf: only updates to Labels are allowed\nthe config exists with other content, "+
				"and belongs to another stack or to none: choose another name") ||
			!strings.Contains(err.Error(), "\nservice s_x already exists") {
			t.Errorf("%v: %v", args, err)
		}
		for _, c := range f.Calls {
			if strings.Contains(c, "create") || strings.Contains(c, "update") {
				t.Errorf("%v changed something though the swarm refuses a part: %s", args, c)
			}
		}
	}
}

func TestPlanNamesSetupServices(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.Plan = "{}"
	for others, want := range map[string]bool{"{image: x, restart: always}": true, "{image: x}": false} {
		file := clitest.WriteCompose(t, "name: s\nservices: {setup: {image: x}, a: "+others+", b: "+others+"}\n")
		if out := clitest.Must(t, host, "deploy", "--plan", "--resolve-image=never", file); strings.Contains(out, "services.setup: ") != want {
			t.Errorf("beside %s:\n%s", others, out)
		}
	}
}
