package authz

import (
	"context"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// View is what a caller who is limited to some stacks may see. It implements httpapi.Visibility.
type View struct {
	Scope users.Scope
	// State is this manager's replica, filtered by the caller's scope.
	State *store.Snapshot
}

// viewFor returns the view of a request's user, or nil if the user is unrestricted.
func (a *Authorizer) viewFor(ctx context.Context) (*View, error) {
	p := wire.PrincipalOf(ctx)
	if p.GetUser() == "" {
		return nil, nil //nolint:nilnil // nil sees all
	}
	cursor, err := a.config.Manager.Follow()
	if err != nil {
		return nil, err // only managers know users
	}
	access, err := users.AccessOf(cursor.Snapshot(), p)
	if err != nil || access.Scope.Whole() {
		return nil, err
	}
	state, err := scope.View(ctx, cursor.Snapshot())
	return &View{Scope: access.Scope, State: state}, err
}

type viewKey struct{}

// ViewOf returns the view of an admitted request's caller, or nil if the caller is unrestricted.
func ViewOf(ctx context.Context) *View {
	s, _ := ctx.Value(viewKey{}).(*View)
	return s
}

// withView limits an admitted request to what its caller sees.
func withView(ctx context.Context, s *View) context.Context {
	if s == nil {
		return ctx
	}
	return httpapi.WithVisibility(context.WithValue(ctx, viewKey{}, s), s)
}

// serviceLabel is on the containers of tasks. The runtime sets it, whatever labels a service asks for.
const serviceLabel = "com.docker.swarm.service.name"

// Container implements httpapi.Visibility.
func (v *View) Container(labels map[string]string) bool {
	_, task := labels[model.TaskLabel]
	return task && v.Scope.Holds(labels[serviceLabel])
}

// Volume implements httpapi.Visibility.
func (v *View) Volume(name string) bool { return v.Scope.Holds(name) }

// Image implements httpapi.Visibility: images that belong to the scope, and those that its services are made of or
// mount.
func (v *View) Image(names []string) bool {
	if slices.ContainsFunc(names, v.Scope.HoldsImage) {
		return true
	}
	// A tag with the name of another stack may have moved to one of its images since a service was pinned.
	asked := slices.DeleteFunc(imageNames(names), func(name string) bool {
		return !strings.Contains(name, "@") && stackname.ImageOwner(name, users.Stacks(v.State.Whole())) != ""
	})
	for service := range v.State.Services() {
		used := imageNames(imagespec.ImagesOf(service.GetSpec().GetTask().GetContainer()))
		if slices.ContainsFunc(used, func(name string) bool { return slices.Contains(asked, name) }) {
			return true
		}
	}
	return false
}

// imageNames returns the names of images in full: with their tags, and with their digests.
func imageNames(images []string) []string {
	var names []string
	for _, image := range images {
		named, err := reference.ParseNormalizedNamed(image)
		if err != nil {
			continue
		}
		if d, ok := named.(reference.Digested); ok {
			names = append(names, named.Name()+"@"+d.Digest().String())
		}
		if tagged, ok := reference.TagNameOnly(named).(reference.Tagged); ok {
			names = append(names, named.Name()+":"+tagged.Tag())
		}
	}
	return names
}

// Event reports whether an event is visible to the caller.
func (v *View) Event(m events.Message) bool {
	switch m.Type {
	case events.NodeEventType:
		return true
	case events.ContainerEventType:
		return v.Scope.Holds(m.Actor.Attributes[serviceLabel])
	case events.ServiceEventType, events.SecretEventType, events.ConfigEventType, events.NetworkEventType:
		return v.Scope.Holds(m.Actor.Attributes["name"])
	case events.VolumeEventType:
		return v.Scope.Holds(m.Actor.ID)
	default:
		return false
	}
}
