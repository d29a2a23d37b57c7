package certificates

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/mholt/acmez/v3/acme"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps the swarm's account registered, and changes its key.

var errDeactivated = errors.New("the account is deactivated")

// register creates the account, or finds the one that its key already has. A change of the keys ends ctx, and the next
// authority continues.
func (a *authority) register(ctx context.Context) error {
	stored := certs.Account().Get(a.controller.cfg.State.View())
	if stored.GetDirectory() != a.settings.GetDirectory() {
		stored = nil
	}
	if len(a.keys.GetNextAccountKey()) > 0 {
		return a.changeKey(ctx, stored)
	}
	if stored.GetUrl() != "" && stored.GetEmail() == a.settings.GetEmail() {
		return nil
	}
	account, err := a.signUp(ctx, a.keys.GetAccountKey(), stored)
	if p, _ := errors.AsType[acme.Problem](err); p.Type == acme.ProblemTypeUnauthorized || errors.Is(err, errDeactivated) {
		a.controller.cfg.Log.Warn("ACME account key refused, registering another", slog.String("error", certs.Printable(describe(err))))
		_, err = a.controller.update(ctx, func(tx *store.Tx) error {
			keys := certs.Keys().Get(tx.Snapshot())
			if len(keys.GetNextAccountKey()) > 0 { // a user was faster
				return nil
			}
			if err := certs.ChangeKey(rand.Reader, keys, skepv1.HTTPSKeys_CHANGE_REGISTER); err != nil {
				return err
			}
			return certs.Keys().Put(tx, rand.Reader, keys)
		})
		return err
	}
	if err != nil {
		return err
	}
	return a.registered(ctx, account, false)
}

// changeKey puts the next key to use. Each step can be repeated: the authority rejects a request with a key that is no
// longer the account's, and finds the account that a key already has.
func (a *authority) changeKey(ctx context.Context, stored *skepv1.ACMEAccount) error {
	old, err := a.account(stored.GetUrl())
	if err != nil {
		return err
	}
	if old.Location != "" && a.keys.GetChange() == skepv1.HTTPSKeys_CHANGE_ROLLOVER {
		next, err := pki.ParseKey(a.keys.GetNextAccountKey())
		if err != nil {
			return err
		}
		if _, err := a.client.AccountKeyRollover(ctx, old, next); err != nil && !rejectsAccount(err) {
			return err
		}
	}
	account, err := a.signUp(ctx, a.keys.GetNextAccountKey(), stored)
	if err != nil {
		return err
	}
	if old.Location != "" && old.Location != account.Location && a.keys.GetChange() != skepv1.HTTPSKeys_CHANGE_REGISTER {
		old.Status = acme.StatusDeactivated
		if _, err := a.client.UpdateAccount(ctx, old); err != nil && !rejectsAccount(err) {
			return fmt.Errorf("deactivate the former account: %s", describe(err))
		}
	}
	return a.registered(ctx, account, true)
}

// rejectsAccount reports whether a request may have failed because its account is gone, is deactivated or has another key.
// Authorities use no single error for that.
func rejectsAccount(err error) bool {
	p, _ := errors.AsType[acme.Problem](err)
	return p.Type == acme.ProblemTypeAccountDoesNotExist || p.Type == acme.ProblemTypeUnauthorized ||
		p.Type == acme.ProblemTypeMalformed && p.Status != http.StatusNotFound
}

// signUp returns the account of a key in PEM form, and creates it if there is none.
func (a *authority) signUp(ctx context.Context, keyPEM []byte, stored *skepv1.ACMEAccount) (account acme.Account, err error) {
	account.PrivateKey, err = pki.ParseKey(keyPEM)
	if err != nil {
		return account, err
	}
	var contact []string
	if email := a.settings.GetEmail(); email != "" {
		contact = []string{"mailto:" + email}
	}
	account.TermsOfServiceAgreed, account.Contact = true, contact
	if id := a.settings.GetEabKeyId(); id != "" {
		eab := acme.EAB{KeyID: id, MACKey: base64.RawURLEncoding.EncodeToString(a.keys.GetEabKey())}
		if err := account.SetExternalAccountBinding(ctx, a.client, eab); err != nil {
			return account, err
		}
	}
	switch account, err = a.client.NewAccount(ctx, account); {
	case err != nil:
	case account.Status == acme.StatusDeactivated || account.Status == acme.StatusRevoked:
		err = errDeactivated
	case account.Location == "":
		err = errors.New("the response has no Location header")
	case stored.GetUrl() == account.Location && contact != nil: // an existing account keeps its contact
		_, err = a.client.UpdateAccount(ctx, acme.Account{PrivateKey: account.PrivateKey, Location: account.Location, Contact: contact})
	}
	return account, err
}

// registered stores the account, which has the next key if that is set.
func (a *authority) registered(ctx context.Context, account acme.Account, next bool) error {
	thumbprint, err := account.Thumbprint()
	if err != nil {
		return err
	}
	a.controller.cfg.Log.Info("ACME account registered", slog.String("account", account.Location), slog.Bool("new_key", next))
	_, err = a.controller.update(ctx, func(tx *store.Tx) error {
		if !proto.Equal(certs.Keys().Get(tx.Snapshot()), a.keys) {
			return nil
		}
		err := a.edit(tx, func(s *skepv1.ACMEAccount) {
			s.Url, s.Email, s.Thumbprint, s.Error = account.Location, a.settings.GetEmail(), thumbprint, ""
		})
		if err != nil || !next {
			return err
		}
		return certs.KeyChanged(tx, rand.Reader)
	})
	return err
}

// account returns the swarm's account with a URL, for requests.
func (a *authority) account(url string) (acme.Account, error) {
	key, err := pki.ParseKey(a.keys.GetAccountKey())
	return acme.Account{PrivateKey: key, Location: url}, err
}

// store changes the account's record, unless ctx ends first.
func (a *authority) store(ctx context.Context, change func(*skepv1.ACMEAccount)) {
	_, _ = a.controller.update(ctx, func(tx *store.Tx) error { return a.edit(tx, change) }) // fails only when ctx has ended
}

func (a *authority) edit(tx *store.Tx, change func(*skepv1.ACMEAccount)) error {
	before := certs.Account().Get(tx.Snapshot())
	account := proto.CloneOf(before)
	if before.GetDirectory() != a.settings.GetDirectory() {
		account = &skepv1.ACMEAccount{Directory: a.settings.GetDirectory(), Orders: before.GetOrders()}
	}
	if change(account); proto.Equal(before, account) {
		return nil
	}
	return certs.Account().Put(tx, rand.Reader, account)
}
