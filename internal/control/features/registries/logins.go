package registries

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server manages the registry credentials that a swarm pulls images with. It implements skepv1.RegistriesServer.
type Server struct {
	skepv1.UnimplementedRegistriesServer

	state  txn.State
	random io.Reader
}

// New returns a Logins that takes ids from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), random: random}
}

// SetLogin stores credentials for a registry. The caller must have verified them.
func (o *Server) SetLogin(ctx context.Context, req *skepv1.SetLoginRequest) (*skepv1.SetLoginResponse, error) {
	l := req.GetLogin()
	switch {
	case l.GetRegistry() == "" || strings.ContainsAny(l.GetRegistry(), "/ \t\n"):
		return nil, wire.ToStatus(model.Invalidf("a registry is a host with or without a port, like registry.example:5000, not %q",
			l.GetRegistry()))
	case l.GetUsername() == "" || l.GetPassword() == "":
		return nil, wire.ToStatus(model.Invalidf("registry %s needs a user name and a password", l.GetRegistry()))
	case l.GetStack() != "" && !admission.NameForm.MatchString(l.GetStack()):
		return nil, wire.ToStatus(model.Invalidf("%q is not the name of a stack: it has letters, digits, - and _ only, "+
			"and begins and ends with a letter or digit", l.GetStack()))
	}
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		if tx.Snapshot().Cluster() == nil {
			return model.ErrNoLeader
		}
		return logins.Put(tx, o.random, l)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.SetLoginResponse), nil
}

// ListLogins describes all credentials, by registry.
func (o *Server) ListLogins(ctx context.Context, _ *skepv1.ListLoginsRequest) (*skepv1.ListLoginsResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListLoginsResponse)
	for r := range s.Resources() {
		if l := logins.Read(r); l != nil {
			resp.Logins = append(resp.Logins,
				&skepv1.LoginInfo{Registry: l.GetRegistry(), Username: l.GetUsername(), Changed: r.GetMeta().GetUpdatedAt(), Stack: l.GetStack()})
		}
	}
	slices.SortFunc(resp.GetLogins(), func(a, b *skepv1.LoginInfo) int {
		return cmp.Or(cmp.Compare(a.GetRegistry(), b.GetRegistry()), cmp.Compare(a.GetStack(), b.GetStack()))
	})
	return resp, nil
}

// RemoveLogin deletes credentials.
func (o *Server) RemoveLogin(ctx context.Context, req *skepv1.RemoveLoginRequest) (*skepv1.RemoveLoginResponse, error) {
	err := o.state.Update(ctx, func(tx *store.Tx) error { return logins.Remove(tx, req.GetRegistry(), req.GetStack()) })
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.RemoveLoginResponse), nil
}

// FindLogin returns to a manager the credentials for an image that the requesting user may use. For a scoped user,
// these are the credentials of the user's stacks and of the whole swarm.
func (o *Server) FindLogin(ctx context.Context, req *skepv1.FindLoginRequest) (*skepv1.FindLoginResponse, error) {
	s := o.state.Unscoped().View()
	visibility, err := scope.Of(ctx, s)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if visibility != nil {
		return &skepv1.FindLoginResponse{Login: logins.First(s, req.GetImage(), visibility.Scope.Stacks())}, nil
	}
	l := logins.First(s, req.GetImage(), nil)
	if l == nil { // an unscoped user may use the credentials of any stack
		l = logins.First(s, req.GetImage(), logins.Stacks(s, req.GetImage()))
	}
	return &skepv1.FindLoginResponse{Login: l}, nil
}

// SetServiceLogin replaces the credentials of a service and leaves its tasks and its update alone.
func (o *Server) SetServiceLogin(ctx context.Context, req *skepv1.SetServiceLoginRequest) (*skepv1.SetServiceLoginResponse, error) {
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		old, err := txn.Lookup[*api.Service](tx.Snapshot(), model.Services, req.GetServiceId())
		if err != nil {
			return err
		}
		service := model.Clone(old)
		registry := logins.Registry(old.GetSpec().GetTask().GetContainer().GetImage())
		for _, spec := range []*api.ServiceSpec{service.GetSpec(), service.GetPreviousSpec()} {
			if c := spec.GetTask().GetContainer(); c != nil && logins.Registry(c.GetImage()) == registry {
				c.PullOptions = &api.ContainerSpec_PullOptions{RegistryAuth: req.GetRegistryAuth()}
			}
		}
		if proto.Equal(old, service) {
			return nil
		}
		return tx.Update(service)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.SetServiceLoginResponse), nil
}
