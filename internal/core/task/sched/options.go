package sched

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// SetRules sets the swarm's admission rules. Pending tasks are retried if they changed.
func (s *State) SetRules(rules admissionrules.Set) {
	if s.rules.Equal(rules) {
		return
	}
	s.rules = rules
	s.tryAll()
}

// Harden sets the default security options for containers. Pending tasks are retried if they changed; tasks that are
// already assigned are not affected.
func (s *State) Harden(d containeropt.Defaults) {
	if !reflect.DeepEqual(s.defaults, d) {
		s.defaults = d
		s.tryAll()
	}
}

// defaultsOf returns the default security options that a task's container gets.
func (s *State) defaultsOf(t *api.Task) containeropt.Hardening {
	a := t.GetServiceAnnotations()
	return s.rules.Teams.Defaults(s.defaults, a.GetName()).For(a, t.GetSpec())
}

// teamNodes rejects the nodes that a task's team may not use.
func (s *State) teamNodes(t *api.Task) filter {
	team := s.rules.Teams.NodeTeam(t.GetServiceAnnotations().GetName())
	return filter{teamFilter, plural("team " + team.GetName() + " may not use %s"), constraints(team.GetNodes())}
}

// tryAll marks all pending tasks for a retry.
func (s *State) tryAll() {
	s.freshAll = true
	for node := range s.preassigned {
		s.freshNodes[node] = true
	}
}

// optionsOf parses the options of a task's service. Invalid options were stored by a manager that does not support
// them, and are ignored here: the task's node rejects them with an explanation.
func optionsOf(t *api.Task) *containeropt.Options {
	o, err := containeropt.ReadOptions(t.GetServiceAnnotations().GetLabels())
	if err != nil {
		return new(containeropt.Options)
	}
	return o
}

// consent rejects every node while a service's options need a consent that has not been granted.
func (s *State) consent(t *api.Task) filter {
	if imagespec.PluginOf(t.GetSpec()) != nil &&
		!slices.Contains(s.rules.Consents(t.GetServiceAnnotations().GetName()), containeropt.ConsentPlugins) {
		const why = "plugins need an administrator's consent: run `skep allow plugins`"
		return filter{"Consent", func(int) string { return why }, func(*node) bool { return false }}
	}
	powers := optionsOf(t).Privileges()
	if len(powers) == 0 {
		return filter{}
	}
	p, missing := containeropt.Missing(powers, s.rules.Consents(t.GetServiceAnnotations().GetName()))
	if !missing {
		return filter{}
	}
	why := fmt.Sprintf("label %s needs an administrator's consent: run `skep allow %s`", p.Label, p.Consent)
	return filter{"Consent", func(int) string { return why }, func(*node) bool { return false }}
}

// checksRoot rejects nodes that cannot check whether a container starts as root, if a rule forbids that.
func (s *State) checksRoot(t *api.Task) filter {
	if s.rules.OnNode(t) != admissionrules.Enforce {
		return filter{}
	}
	return filter{"Rule", plural("rule " + admissionrules.NoRoot + " cannot be checked on %s"), func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[model.NoRootLabel] != ""
	}}
}

// options rejects nodes that would ignore a service's option labels, and nodes without the requested devices.
func options(t *api.Task) []filter {
	labels := containeropt.OptionLabels(t.GetServiceAnnotations().GetLabels())
	if len(labels) == 0 {
		return nil
	}
	o := optionsOf(t)
	supportsOptions := func(n *node) bool { return n.GetDescription().GetEngine().GetLabels()[containeropt.OptionsLabel] != "" }
	out := []filter{{"Option", plural("Docker Engine ignores the label " + labels[0] + " on %s"), supportsOptions}}
	for _, device := range o.CDI {
		out = append(out, filter{"Device", plural("missing device " + strings.ReplaceAll(device, "%", "%%") + " on %s"), func(n *node) bool {
			return slices.Contains(containeropt.CDIDevices(n.GetDescription()), device)
		}})
	}
	if g := o.GPUs; g != nil {
		out = append(out, filter{"Device", plural("missing " + strings.ReplaceAll(g.String(), "%", "%%") + " on %s"), func(n *node) bool {
			_, ok := g.Choose(containeropt.CDIDevices(n.GetDescription()))
			return ok
		}})
	}
	if o.StorageSize > 0 {
		out = append(out, filter{
			"Option",
			plural("label " + containeropt.OptionLabel("storage-opt") + " needs xfs or ext4 with the mount option prjquota on %s"),
			func(n *node) bool {
				return n.GetDescription().GetEngine().GetLabels()[containeropt.StorageLabel] != ""
			},
		})
	}
	return out
}
