package volumebackups

import (
	"context"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file decides who may back up and restore the directories of nodes.

// checkDirectory returns why the caller may not read a directory of some slots, or write to it. Only an admin may do more
// than a service of the caller could, and stop the services of others.
func checkDirectory(ctx context.Context, s *store.Snapshot, slots []*skepv1.Slot, dir string, write bool) error {
	s, who := s.Whole(), wire.PrincipalOf(ctx)
	access, err := users.AccessOf(s, who)
	if err != nil || access.Role >= users.Admin {
		return err
	}
	needed := admissionrules.MountGrant("", &api.Mount{Source: dir, Readonly: !write})
	isGranted := func(slot *skepv1.Slot) bool {
		return teams.Of(s).GrantsFor(access.Scope, slot.GetService()).Covers(needed)
	}
	if !slices.ContainsFunc(slots, isGranted) {
		advice := "ask an admin"
		needed.Stack = stackname.FromLabel(volumes.Service(s, slots[0]).GetSpec().GetAnnotations())
		if needed.GetStack() != "" {
			advice += ", who can also run `" + grants.Command(needed) + "`"
		}
		return model.Errorf(model.Denied, "permission denied: the stack of service %s has no grant to %s %s: %s",
			slots[0].GetService(), map[bool]string{false: "read", true: "write to"}[write], dir, advice)
	}
	mounts := func(spec *api.TaskSpec) bool {
		return slices.ContainsFunc(hostdirs.Binds(spec), func(b hostdirs.Bind) bool { return hostpath.Overlap(b.Path, dir) })
	}
	for service := range s.Services() {
		if access.Scope.Whole() || access.Scope.Holds(model.NameOf(service)) {
			continue
		}
		isUser := mounts(service.GetSpec().GetTask())
		for t := range s.TasksByService(service.GetId()) { // of an earlier revision
			isUser = isUser || model.HoldsResources(t) && mounts(t.GetSpec())
		}
		if isUser {
			return model.Errorf(model.Denied, "permission denied: a service outside your scope mounts %s: ask an admin", dir)
		}
	}
	return nil
}

// checkRequester returns why a user with a scope may not have the data of a slot backed up or tested.
func checkRequester(ctx context.Context, s *store.Snapshot, slot backups.Slot) error {
	for _, name := range slot.Names() {
		if !s.Scoped() || !backups.IsDirectory(name) {
			continue
		}
		if err := checkDirectory(ctx, s, slot.Members, name, false); err != nil {
			return err
		}
	}
	return nil
}

// checkSource returns why the caller may not get a copy of a volume or a directory from a backup.
func (l *listing) checkSource(ctx context.Context, place string) error {
	switch {
	case backups.IsDirectory(place):
		return checkDirectory(ctx, l.state, []*skepv1.Slot{l.GetSlot()}, place, false)
	case l.user != nil && teams.Of(l.state.Whole()).GrantsFor(l.user.Scope, l.GetSlot().GetService()).Has(grants.Volume, place):
		return nil
	default:
		return l.inScope("volume", place)
	}
}
