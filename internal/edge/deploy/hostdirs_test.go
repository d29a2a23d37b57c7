package deploy

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/edge/compose"
)

func TestPlanHostDirs(t *testing.T) {
	on := func(nodes ...string) map[string][]string { return map[string][]string{"/a": nodes} }
	for name, c := range map[string]struct {
		sources                 string // one service each
		found                   hostPaths
		long, global            bool
		deployed                string
		create, labels, warning string
	}{
		"nested":            {sources: "/a/b/ /a", create: "/a /a/b/", labels: "true/a/b true/a"},
		"exists":            {sources: "/a", found: hostPaths{nodes: on("n1")}},
		"forbidden":         {sources: "/etc/a /run/a /a/app.conf /a.sock /a,b /{{.Task.Slot}}"},
		"long syntax":       {sources: "/a", long: true},
		"global":            {sources: "/a", global: true, warning: "on each node"},
		"denied":            {sources: "/a", found: hostPaths{denied: true}},
		"unanswered":        {sources: "/a", found: hostPaths{unanswered: []string{"n2"}}, warning: "(n2)"},
		"vanished":          {sources: "/a", found: hostPaths{used: []string{"/a"}}},
		"after a removal":   {sources: "/a", found: hostPaths{used: []string{"/a"}, createdOn: map[string]string{"/a": "n1"}}, labels: "true/a"},
		"again, denied":     {sources: "/a", deployed: "/a", found: hostPaths{denied: true}, labels: "true/a"},
		"again, unanswered": {sources: "/a", deployed: "/a", found: hostPaths{unanswered: []string{"n2"}}, labels: "true/a"},
		"parent on all":     {sources: "/a /a/b", found: hostPaths{nodes: on("n1", "n2")}, create: "/a/b", labels: "true true/a/b"},
		"parent on one":     {sources: "/a /a/b", found: hostPaths{nodes: on("n1")}, warning: "not every node has /a"},
	} {
		plan := hostDirPlan{found: c.found, nodes: 2}
		for source := range strings.FieldsSeq(c.sources) {
			s := compose.Service{Key: source}
			if c.global {
				s.Spec.Mode.Global = new(swarm.GlobalService)
			}
			plan.services, plan.binds = append(plan.services, s), append(plan.binds, compose.Bind{Service: source, Source: source, Create: !c.long})
		}
		var deployed swarm.Service
		deployed.Spec.Labels = map[string]string{volumespec.HostDirsLabel: c.deployed}
		create, warnings := plan.apply([]swarm.Service{deployed})
		var labels []string
		for _, s := range plan.services {
			labels = append(labels, s.Spec.Labels[volumespec.StayLabel]+s.Spec.Labels[volumespec.HostDirsLabel])
		}
		if strings.Join(create, " ") != c.create || strings.TrimSpace(strings.Join(labels, " ")) != c.labels {
			t.Errorf("%s: creates %q, with the labels %q", name, create, labels)
		}
		if text := strings.Join(warnings, ""); (text == "") != (c.warning == "") || !strings.Contains(text, c.warning) {
			t.Errorf("%s: warns %q", name, text)
		}
	}
}
