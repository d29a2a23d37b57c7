package users

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
)

var nameForm = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.@+-]{0,63}$`)

// Check validates a user's name, role and scope, and sorts and deduplicates the stacks and teams.
func Check(u *skepv1.User) error {
	role, ok := RoleNamed(u.GetRole())
	scoped := len(u.GetStacks())+len(u.GetTeams()) > 0
	switch {
	case !nameForm.MatchString(u.GetName()):
		return model.Invalidf("user %q: a name has up to 64 letters, digits and .-_@+, and begins with a letter or digit", u.GetName())
	case !ok || role == NoRole:
		return model.Invalidf("user %s: there is no role %q: choose viewer, operator, auditor or admin", u.GetName(), u.GetRole())
	case role == Admin && scoped:
		return model.Invalidf("user %s: an admin is root on every node, so stacks cannot limit one: "+
			"choose the role operator or viewer, or leave the stacks and teams out", u.GetName())
	case role == Auditor && scoped:
		return model.Invalidf("user %s: an auditor reads the audit log and the settings of the whole swarm: "+
			"choose the role viewer, or leave the stacks and teams out", u.GetName())
	}
	slices.SortFunc(u.GetStacks(), func(a, b string) int { return cmp.Compare(strings.ToLower(a), strings.ToLower(b)) })
	u.Stacks, u.Teams = slices.CompactFunc(u.GetStacks(), strings.EqualFold), stackname.Keys(u.GetTeams())
	for _, stack := range u.GetStacks() {
		if !stackname.Valid(stack) {
			return model.Invalidf("user %s: %q is not a valid stack name: give it as `skep ls` shows it, without patterns",
				u.GetName(), stack)
		}
	}
	return nil
}
