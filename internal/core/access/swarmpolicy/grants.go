package swarmpolicy

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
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
		isStored := func(stored *skepv1.StackGrant) bool { return grants.Same(stored, g) && grants.List{stored}.Covers(g) }
		if slices.ContainsFunc(s.Policy().GetGrants(), isStored) {
			continue
		}
		if owners.IsForeignVolume(g) {
			return model.Invalidf("volume %s cannot be granted to stack %s, because it belongs to stack %s, which has other users: "+
				"use a volume whose name is in no stack, or put both stacks in one team", g.GetName(), g.GetStack(), owners.Stack(g.GetName()))
		}
		if err := cmp.Or(grants.CheckNodes(g, s.Nodes()), checkMounts(s, g)); err != nil {
			return err
		}
	}
	return nil
}

// checkMounts rejects a path that would be nested with one that a stack with operators still mounts, if the outer one is
// writable. Services keep their mounts when a grant is revoked or made read-only.
func checkMounts(s *store.Snapshot, g *skepv1.StackGrant) error {
	if g.GetKind() != grants.Mount {
		return nil
	}
	operated := append([]string{g.GetStack()}, teams.Of(s).Stacks()...)
	for _, r := range gitsource.Records().List(s, "") {
		operated = append(operated, r.GetSource().GetStack())
	}
	for spec := range SpecsInUse(s) {
		service := spec.GetAnnotations().GetName()
		for _, m := range spec.GetTask().GetContainer().GetMounts() {
			// Only an admin's programs have a source that cannot be granted, such as /.
			mounted, err := grants.Read(admissionrules.MountGrant(g.GetStack(), m))
			switch {
			case m.GetType() != api.Mount_BIND || err != nil || stackname.Owner(service, operated) == "":
			case canReplace(mounted, g):
				return model.Errorf(model.Precondition, "%s cannot be granted while service %s can write to %s, and so replace it with a "+
					"symbolic link: remove that mount, wait until its tasks have stopped, and check that they left no link",
					g.GetName(), service, mounted.GetName())
			case canReplace(g, mounted):
				return model.Errorf(model.Precondition, "%s cannot be granted for writing while service %s mounts %s, which a task could then "+
					"replace with a symbolic link: remove that mount, and wait until its tasks have stopped", g.GetName(), service, mounted.GetName())
			}
		}
	}
	return nil
}

// canReplace reports whether a mount of one path can replace the other with a symbolic link.
func canReplace(outer, inner *skepv1.StackGrant) bool {
	return !outer.GetReadOnly() && strings.HasPrefix(inner.GetName(), outer.GetName()+"/")
}

// SpecsInUse yields the specs that tasks have, or can get without a user's request: those of the services, of their
// automatic rollbacks, and of the tasks that have not ended.
func SpecsInUse(s *store.Snapshot) iter.Seq[*api.ServiceSpec] {
	return func(yield func(*api.ServiceSpec) bool) {
		for service := range s.Services() {
			mayRollBack := rollout.InProgress(service) && !rollout.ShowsRollback(service)
			if !yield(service.GetSpec()) || mayRollBack && !yield(service.GetPreviousSpec()) {
				return
			}
		}
		for t := range s.Tasks() {
			isLive := t.GetServiceId() != "" && !model.Terminal(t.GetStatus().GetState())
			if isLive && !yield(&api.ServiceSpec{Annotations: t.GetServiceAnnotations(), Task: t.GetSpec()}) {
				return
			}
		}
	}
}
