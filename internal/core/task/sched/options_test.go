package sched

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// TestRootRule sends tasks that may start as root only to nodes that check the user, and instructs them to.
func TestRootRule(t *testing.T) {
	c := newCluster()
	c.put(testNode("docker"))
	c.state.SetRules(admissionrules.Set{
		Admission: &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{{Rule: admissionrules.NoRoot, Except: []string{"monitoring"}}}},
	})
	task := func(service, user string) {
		c.put(testTask(service, 1, func(t *api.Task) {
			t.ServiceAnnotations = &api.Annotations{Name: service}
			t.GetSpec().GetContainer().User = user
		}))
	}
	task("web", "")
	task("safe", "1000")
	task("monitoring", "")
	c.schedule()
	if got := c.tasks["web.1"].GetStatus().GetErr(); got != "no suitable node (rule no-root cannot be checked on 1 node)" {
		t.Errorf("without a node that looks: %q", got)
	}
	c.put(testNode("skep", func(n *api.Node) { n.Description.Engine.Labels[model.NoRootLabel] = "true" }))
	c.schedule()
	for id, want := range map[string][2]string{"web.1": {"skep", "enforce"}, "safe.1": {"docker", ""}, "monitoring.1": {"docker", ""}} {
		one := c.tasks[id]
		if got := [2]string{one.GetNodeId(), one.GetAnnotations().GetLabels()[model.NoRootLabel]}; got != want {
			t.Errorf("%s is on node %s with the rule %q, want %v", id, got[0], got[1], want)
		}
	}
}

// TestBoundPorts keeps tasks off nodes that would publish their ports at every address.
func TestBoundPorts(t *testing.T) {
	skep := func(level string) func(*api.Node) {
		return func(n *api.Node) {
			n.Description.Engine.Labels[feature.LevelLabel] = level
			n.Description.Engine.Plugins = []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}
		}
	}
	c := newCluster()
	c.put(testNode("docker"))
	c.put(testNode("old", skep("21")))
	c.put(testTask("db", 1, func(t *api.Task) {
		t.ServiceAnnotations = &api.Annotations{Name: "db", Labels: map[string]string{netspec.PublishAddressLabel: "5432=127.0.0.1"}}
	}))
	c.schedule()
	if got := c.tasks["db.1"].GetStatus().
		GetErr(); got != "no suitable node (Skep is older than 1.2.0 on 1 node; "+
		"Docker Engine ignores the label skep.publish.address on 1 node)" {
		t.Errorf("without a node that binds ports: %q", got)
	}
	c.put(testNode("old", skep("22")))
	c.schedule()
	if got := c.tasks["db.1"].GetNodeId(); got != "old" {
		t.Errorf("after the upgrade the task is on %q", got)
	}
}
