package server

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
)

// streams ends the connections and requests whose callers' permissions have changed. Requests are authorized when they
// begin, and an exec or a stream of logs or events can last for days. It serves users, browsers and tasks.
type streams struct {
	mu   sync.Mutex
	open map[*stream]struct{}
}

// stream is a connection of a user, or a request of a browser or of a task.
type stream struct {
	// rights returns the caller's current permissions.
	rights func() (rights, error)
	// ofTask is set if they also depend on services and tasks.
	ofTask bool

	revoke context.CancelCauseFunc
	had    rights
}

// rights is everything that a request may have been authorized by.
type rights struct {
	users.Access

	// asRoot are the stacks of the scope in which the rules allow commands as root.
	asRoot []string
}

func rightsOf(s *store.Snapshot, access users.Access) rights {
	r := rights{Access: access}
	if access.Role == users.Operator && !access.Scope.Whole() {
		rules := admissionrules.Of(s)
		r.asRoot = slices.DeleteFunc(access.Scope.Stacks(), func(stack string) bool {
			return rules.Mode(admissionrules.Rule{Name: admissionrules.NoRoot}, stack+"_*") == admissionrules.Enforce
		})
	}
	return r
}

// watch returns a context that ends when the permissions of a stream's caller are no longer those that it had, or after a
// time unless that is zero. done must be called when the stream has ended.
func (all *streams) watch(s *stream, had rights, expires time.Duration) (revoked context.Context, done func()) {
	revoked, s.revoke = context.WithCancelCause(context.Background()) //nolint:forbidigo // only a revocation ends it
	s.had = had
	stop := func() bool { return false }
	if expires != 0 {
		stop = time.AfterFunc(expires, func() { s.revoke(new(authz.LostError)) }).Stop
	}
	all.mu.Lock()
	if all.open == nil {
		all.open = map[*stream]struct{}{}
	}
	all.open[s] = struct{}{}
	all.mu.Unlock()
	s.check() // they may have changed before it was added
	return revoked, func() {
		stop()
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.open, s)
	}
}

// check evaluates the open streams again; all of them, or only those of tasks.
func (all *streams) check(onlyTasks bool) {
	all.mu.Lock()
	open := slices.Collect(maps.Keys(all.open))
	all.mu.Unlock()
	for _, s := range open {
		if s.ofTask || !onlyTasks {
			s.check()
		}
	}
}

func (s *stream) check() {
	switch now, err := s.rights(); {
	case err != nil && model.KindOf(err) != model.Denied:
		s.revoke(err)
	case err != nil || !reflect.DeepEqual(now, s.had):
		s.revoke(&authz.LostError{Left: now.Access})
	}
}

// changesRights reports whether an event may change the permissions of any caller.
func changesRights(e model.Event) bool {
	old, _ := e.Old.(*api.Resource)
	isSignOut := old.GetKind() == model.SessionKind && e.New != nil
	return isSignOut || teams.Concerns(e) || slices.ContainsFunc([]model.Object{e.Old, e.New}, func(o model.Object) bool {
		r, _ := o.(*api.Resource)
		return r.GetKind() == model.UserAuthorityKind || r.GetKind() == model.AdmissionKind || r.GetKind() == model.HTTPSKind
	})
}
