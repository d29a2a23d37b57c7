package swarmpolicy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/grants"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
)

func describeStackGrant(g *skepv1.StackGrant) Entry {
	e := Entry{Name: within(strings.TrimSpace(g.GetKind()+" "+g.GetName()), "", g.GetStack()), Stack: g.GetStack()}
	switch {
	case g.GetReadOnly():
		e.Settings = "read-only"
	case g.GetKind() == grants.Mount:
		e.Settings = "writable"
	}
	return e
}

// checkStackGrants checks the grants in the policy of owners against each other, and new ones against the swarm. A stored
// grant that a later node or tenant has made invalid has no effect there, and blocks no other change.
func checkStackGrants(s *store.Snapshot, owners teams.Owners) error {
	all := grants.List(owners.Policy().GetGrants())
	if err := all.CheckNesting(); err != nil {
		return err
	}
	for _, g := range all {
		if slices.ContainsFunc(s.Policy().GetGrants(), func(stored *skepv1.StackGrant) bool { return grants.Same(stored, g) }) {
			continue
		}
		if owners.IsForeignVolume(g) {
			return model.Invalidf("volume %s cannot be granted to stack %s, because it belongs to stack %s, which has other users: "+
				"use a volume whose name is in no stack, or put both stacks in one team", g.GetName(), g.GetStack(), owners.Stack(g.GetName()))
		}
		if err := cmp.Or(grants.CheckNodes(g, s.Nodes()), checkParents(s, g)); err != nil {
			return err
		}
	}
	return nil
}

// checkParents rejects a path below one that a stack with operators still writes to. Its services keep their mounts when
// a grant is revoked or made read-only.
func checkParents(s *store.Snapshot, g *skepv1.StackGrant) error {
	if g.GetKind() != grants.Mount {
		return nil
	}
	operated := append([]string{g.GetStack()}, teams.Of(s).Stacks()...)
	for _, r := range gitsource.Records().List(s, "") {
		operated = append(operated, r.GetSource().GetStack())
	}
	check := func(service string, task *api.TaskSpec) error {
		parent := writableParent(task, g)
		if parent == "" || stackname.Owner(service, operated) == "" {
			return nil
		}
		return model.Errorf(model.Precondition, "%s cannot be granted while service %s can write to %s, and so replace it with a symbolic link: "+
			"remove that mount, wait until its tasks have stopped, and check that they left no link", g.GetName(), service, parent)
	}
	var err error
	for service := range s.Services() {
		err = cmp.Or(err, check(model.NameOf(service), service.GetSpec().GetTask()))
	}
	for t := range s.Tasks() {
		if !model.Terminal(t.GetStatus().GetState()) {
			err = cmp.Or(err, check(t.GetServiceAnnotations().GetName(), t.GetSpec()))
		}
	}
	return err
}

// writableParent returns the source of a task's writable bind mount that contains the path of a grant, or "". It ignores
// sources that cannot be granted, such as /, since only an admin's programs have those.
func writableParent(task *api.TaskSpec, g *skepv1.StackGrant) string {
	for _, m := range task.GetContainer().GetMounts() {
		if m.GetType() != api.Mount_BIND || m.GetReadonly() {
			continue
		}
		if outer, err := grants.Read(policy.MountGrant(g.GetStack(), m)); err == nil && strings.HasPrefix(g.GetName(), outer.GetName()+"/") {
			return outer.GetName()
		}
	}
	return ""
}
