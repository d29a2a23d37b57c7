package httpsadmin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// renewBatch bounds the records of one transaction, which must fit in a raft entry.
const renewBatch = 50

func errDisabled() error {
	return model.Errorf(model.Precondition, "HTTPS is not enabled: an admin must run `skep https enable`")
}

// RenewCertificates requests new certificates for hosts in the caller's scope.
func (h *Server) RenewCertificates(ctx context.Context, req *skepv1.RenewCertificatesRequest) (*skepv1.RenewCertificatesResponse, error) {
	resp, err := h.renew(ctx, req)
	return resp, wire.ToStatus(err)
}

func (h *Server) renew(ctx context.Context, req *skepv1.RenewCertificatesRequest) (*skepv1.RenewCertificatesResponse, error) {
	s, err := h.state.Read(ctx)
	if err != nil {
		return nil, err
	}
	claims, err := selectClaims(s, req)
	if err != nil {
		return nil, err
	}
	visibility, err := scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, err
	}
	changes := map[string]func(certs.View){}
	if req.GetAll() && visibility == nil { // routers have held the keys of unused certificates too
		for r := range s.Below(model.HTTPSCertificateKind) {
			changes[certs.HostOf(r)] = func(v certs.View) { v.Record.Current = nil }
		}
	}
	for _, c := range claims {
		if c.Own == "" {
			changes[c.Host] = certs.View.Request
		}
	}
	s, err = h.editAll(ctx, s, changes)
	if err != nil {
		return nil, err
	}
	resp := new(skepv1.RenewCertificatesResponse)
	for _, c := range claims {
		resp.Certificates = append(resp.Certificates, certs.Status(s, c, time.Now()))
	}
	return resp, nil
}

// editAll changes the records of some hosts, and returns the state after that, or s without changes. The records belong to
// no stack, so they are written without the scope that selected them.
func (h *Server) editAll(ctx context.Context, s *store.Snapshot, changes map[string]func(certs.View)) (_ *store.Snapshot, err error) {
	for hosts := range slices.Chunk(slices.Sorted(maps.Keys(changes)), renewBatch) {
		s, err = h.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
			for _, host := range hosts {
				if err := certs.Edit(tx, h.random, routes.ServedHost{Host: host}, changes[host]); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

// selectClaims returns the claims in the snapshot's scope that a request names.
func selectClaims(s *store.Snapshot, req *skepv1.RenewCertificatesRequest) ([]routes.ServedHost, error) {
	if req.GetAll() == (req.GetHost() != "") {
		return nil, model.Invalidf("specify either a host or --all")
	}
	if !routes.Settings().Get(s).GetEnabled() {
		return nil, errDisabled()
	}
	claims := routes.ServedHosts(s)
	if req.GetAll() {
		return claims, nil
	}
	host, err := hostname.Parse(req.GetHost())
	if err != nil {
		return nil, model.Invalidf("%v", err)
	}
	i := slices.IndexFunc(claims, func(c routes.ServedHost) bool { return c.Host == host })
	if i < 0 {
		return nil, model.Errorf(model.NotFound, "no service has a route for %s: see `skep https ls`", host)
	}
	if own := claims[i].Own; own != "" {
		if secret := claims[i].Secret; secret != nil { // the label may omit the stack's prefix
			own = model.NameOf(secret)
		}
		return nil, model.Errorf(model.Precondition, "the certificate of %s is from secret %s: replace it with `skep secret rotate %[2]s < FILE`",
			host, own)
	}
	return claims[i : i+1], nil
}

// GetLocalRoot returns the root certificate of the local authority, which exists once HTTPS has been enabled.
func (h *Server) GetLocalRoot(ctx context.Context, _ *skepv1.GetLocalRootRequest) (*skepv1.GetLocalRootResponse, error) {
	s, err := h.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	root := certs.Keys().Get(s).GetLocalRoot()
	if len(root) == 0 {
		return nil, wire.ToStatus(errDisabled())
	}
	return &skepv1.GetLocalRootResponse{Certificate: string(root)}, nil
}

// RotateLocalRoot replaces the local authority, and requests new certificates from it.
func (h *Server) RotateLocalRoot(ctx context.Context, _ *skepv1.RotateLocalRootRequest) (*skepv1.GetLocalRootResponse, error) {
	s, err := h.state.Commit(ctx, func(tx *store.Tx) (err error) {
		keys := certs.Keys().Get(tx.Snapshot())
		if keys == nil {
			return errDisabled()
		}
		keys.LocalRoot, keys.LocalKey, err = certs.NewLocalRoot(h.random, tx.Snapshot().Cluster().GetId(), time.Now())
		if err != nil {
			return err
		}
		return certs.Keys().Put(tx, h.random, keys)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	changes := map[string]func(certs.View){}
	for _, r := range certs.Records().List(s, "") {
		if r.GetCurrent().GetIssuer() == certs.Local {
			changes[r.GetHost()] = certs.View.Request
		}
	}
	if _, err := h.editAll(context.WithoutCancel(ctx), s, changes); err != nil {
		return nil, wire.ToStatus(fmt.Errorf("the root is replaced, but its certificates are not: run `skep https renew --all`: %w", err))
	}
	return &skepv1.GetLocalRootResponse{Certificate: string(certs.Keys().Get(s).GetLocalRoot())}, nil
}
