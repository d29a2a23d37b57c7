package accounts

import (
	"context"
	"encoding/hex"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// link gives a user a browser login link instead of a certificate, and stores the user.
func (o *Server) link(tx *store.Tx, u *skepv1.User, req *skepv1.CertificateRequest) (*skepv1.UserCertificateResponse, error) {
	life := req.GetLife().AsDuration()
	switch {
	case !isDigest(req.GetLink()):
		return nil, model.Invalidf("user %s: the request has no digest of a link's code", u.GetName())
	case u.GetRole() == users.Auditor.String():
		return nil, model.Invalidf("user %s: the web UI shows logs and configs, so auditors cannot use it: "+
			"run `skep user add %[1]s --role auditor`",
			u.GetName())
	case life < minLinkLife || life > maxLinkLife:
		return nil, model.Invalidf("a link is valid for at least a minute and at most %d days, not %s",
			int(maxLinkLife.Hours()/24), life.Round(time.Second))
	case req.GetHost() != "" && !users.IsHost(req.GetHost()):
		return nil, model.Invalidf("user %s: %q is not a valid manager host name or address", u.GetName(), req.GetHost())
	}
	// The authority signs the server certificates of managers that have none configured.
	if _, err := users.NeedAuthority(tx, o.random, tx.Now()); err != nil {
		return nil, err
	}
	info := &skepv1.UserCertificate{
		Link: req.GetLink(), Made: timestamppb.New(tx.Now()), Ends: timestamppb.New(tx.Now().Add(life)),
		Host: req.GetHost(), Chosen: req.GetHost() != "",
	}
	u.Certificates = []*skepv1.UserCertificate{info}
	return &skepv1.UserCertificateResponse{Info: info, User: u}, users.Put(tx, o.random, u)
}

func isDigest(text string) bool {
	sum, err := hex.DecodeString(text)
	return err == nil && len(sum) == 32
}

// OpenLink exchanges a link for a browser session. A link that has a session is revoked with it, unless the request
// keeps it.
func (o *Server) OpenLink(ctx context.Context, req *skepv1.OpenLinkRequest) (*skepv1.OpenLinkResponse, error) {
	resp := new(skepv1.OpenLinkResponse)
	err := o.state.Update(ctx, func(tx *store.Tx) error {
		u := users.Find(tx.Snapshot(), req.GetName())
		link := users.LinkOf(u)
		resp.Used = false
		switch {
		case link == nil || link.GetLink() != req.GetLink() || !link.GetEnds().AsTime().After(tx.Now()):
			return model.Errorf(model.Denied, "this link does not work any more: ask an administrator for another one")
		case !isDigest(req.GetSession()):
			return model.Invalidf("user %s: the request has no digest of a session", u.GetName())
		case link.GetDigest() != "" && req.GetKeep():
			resp.Used = link.GetDigest() != req.GetSession() // otherwise the request was repeated
			return nil
		case link.GetDigest() != "":
			resp.Used = true
			return users.Remove(tx, u.GetName())
		}
		link.Digest, link.Public = req.GetSession(), req.GetPublic()
		return users.Put(tx, o.random, u)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// removeEndedLinks removes the users whose link has expired, since links cannot be renewed.
func removeEndedLinks(tx *store.Tx) error {
	for _, u := range users.Users(tx.Snapshot()) {
		if link := users.LinkOf(u); link != nil && !link.GetEnds().AsTime().After(tx.Now()) {
			if err := users.Remove(tx, u.GetName()); err != nil {
				return err
			}
		}
	}
	return nil
}
