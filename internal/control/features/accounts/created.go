package accounts

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// createdBy returns the access that a user has created, as far as its author is recorded and it is still valid.
func createdBy(s *store.Snapshot, user string, now time.Time) (list []*skepv1.CreatedAccess) {
	add := func(madeBy, kind, name, role, command string) {
		if users.IsWho(madeBy, user) {
			list = append(list, &skepv1.CreatedAccess{Kind: kind, Name: name, Role: role, Command: command + " " + name})
		}
	}
	for _, u := range users.Users(s) {
		if link := users.LinkOf(u); link == nil {
			add(u.GetMadeBy(), "user", u.GetName(), u.GetRole(), "skep user rm")
		} else if link.GetEnds().AsTime().After(now) {
			add(u.GetMadeBy(), "link", u.GetName(), u.GetRole(), "skep ui link rm")
		}
	}
	for r := range s.Resources() {
		if t, err := pki.Limited(r); err == nil && pki.InvalidReason(t, s.Cluster().GetRootCa(), now) == "" {
			add(t.GetMadeBy(), "token", r.GetId(), strings.TrimPrefix(t.GetRole(), "swarm-"), "skep token rm")
		}
	}
	for service := range s.Services() {
		if grant := apigrant.Of(service.GetSpec().GetAnnotations()); grant.Level != apigrant.None {
			add(users.SocketAuthor(s, service.GetId()), "socket", model.NameOf(service), grant.Level.String(), "skep rm --service")
		}
	}
	slices.SortFunc(list, func(a, b *skepv1.CreatedAccess) int {
		return cmp.Or(cmp.Compare(b.GetKind(), a.GetKind()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return list
}
