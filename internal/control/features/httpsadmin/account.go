package httpsadmin

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// accountWait is how long RenewAccount waits for the authority.
const accountWait = 10 * time.Second

// RenewAccount gives the ACME account a new key, or replaces the account.
func (h *Server) RenewAccount(ctx context.Context, req *skepv1.RenewAccountRequest) (*skepv1.RenewAccountResponse, error) {
	change := skepv1.HTTPSKeys_CHANGE_ROLLOVER
	if req.GetReplace() {
		change = skepv1.HTTPSKeys_CHANGE_REPLACE
	}
	if err := h.state.Update(ctx, func(tx *store.Tx) error { return h.changeKey(tx, change) }); err != nil {
		return nil, wire.ToStatus(err)
	}
	ctx, cancel := context.WithTimeout(ctx, accountWait)
	defer cancel()
	for at := h.state.Unscoped().Follow(); ; {
		s := at.Snapshot()
		if why := certs.KeyChangeError(s); why != "" {
			return nil, wire.ToStatus(model.Errorf(model.Precondition, "%s; the leader keeps trying, and uses the former key meanwhile", why))
		}
		resp := &skepv1.RenewAccountResponse{Account: certs.Account().Get(s).GetUrl(), Pending: len(certs.Keys().Get(s).GetNextAccountKey()) > 0}
		if !resp.GetPending() {
			return resp, nil
		}
		if _, _, err := at.Next(ctx); err != nil {
			return resp, nil // the leader continues
		}
	}
}

// changeKey asks the leader for a change. A key that no authority has seen is replaced at once.
func (h *Server) changeKey(tx *store.Tx, change skepv1.HTTPSKeys_Change) error {
	s := tx.Snapshot()
	if !routes.Settings().Get(s).GetEnabled() {
		return errDisabled()
	}
	keys, account := certs.Keys().Get(s), certs.Account().Get(s)
	if err := certs.ChangeKey(h.random, keys, change); err != nil {
		return err
	}
	if account == nil {
		return errors.Join(certs.Keys().Put(tx, h.random, keys), certs.KeyChanged(tx, h.random))
	}
	account.Error = "" // which also makes the leader try at once
	return errors.Join(certs.Keys().Put(tx, h.random, keys), certs.Account().Put(tx, h.random, account))
}

// followExternalAccount asks for a new account if the external one has changed, since an account is bound only once.
// Changing it back cancels a request that has not succeeded.
func (h *Server) followExternalAccount(s *store.Snapshot, before, after *skepv1.ACMESettings, keys *skepv1.HTTPSKeys) error {
	if after.GetEabKeyId() == "" || after.GetEabKeyId() == before.GetEabKeyId() ||
		certs.Account().Get(s).GetDirectory() != after.GetDirectory() || keys.GetChange() == skepv1.HTTPSKeys_CHANGE_REPLACE {
		return nil
	}
	if after.GetEabKeyId() == keys.GetFormerEabKeyId() {
		keys.Change, keys.FormerEabKeyId = skepv1.HTTPSKeys_CHANGE_ROLLOVER, ""
		return nil
	}
	keys.FormerEabKeyId = cmp.Or(keys.GetFormerEabKeyId(), before.GetEabKeyId())
	return certs.ChangeKey(h.random, keys, skepv1.HTTPSKeys_CHANGE_REGISTER)
}
