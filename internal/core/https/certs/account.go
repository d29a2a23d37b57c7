package certs

import (
	"errors"
	"io"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file changes the key of the ACME account. The next key is stored before the authority learns of it, and the
// current one is used until the authority has accepted the next.

// NewAccountKey returns a key for an ACME account, in PEM form.
func NewAccountKey(random io.Reader) ([]byte, error) {
	key, err := pki.NewKey(random)
	if err != nil {
		return nil, err
	}
	return pki.EncodeKey(key)
}

// ChangeKey asks the leader for a change of the account's key. It keeps a next key that the authority may already know.
// A rollover does not cancel the registration of a new account.
func ChangeKey(random io.Reader, keys *skepv1.HTTPSKeys, change skepv1.HTTPSKeys_Change) (err error) {
	if change != skepv1.HTTPSKeys_CHANGE_ROLLOVER || keys.GetChange() != skepv1.HTTPSKeys_CHANGE_REGISTER {
		keys.Change = change
	}
	if len(keys.GetNextAccountKey()) == 0 {
		keys.NextAccountKey, err = NewAccountKey(random)
	}
	return err
}

// KeyChanged makes the next key the account's. Orders in progress depend on the former key and begin again, and hosts
// whose order has failed try again at once.
func KeyChanged(tx *store.Tx, random io.Reader) error {
	keys := Keys().Get(tx.Snapshot())
	if len(keys.GetNextAccountKey()) == 0 {
		return nil
	}
	keys.AccountKey, keys.NextAccountKey, keys.Change = keys.GetNextAccountKey(), nil, skepv1.HTTPSKeys_CHANGE_UNSPECIFIED
	keys.FormerEabKeyId = ""
	errs := []error{Keys().Put(tx, random, keys)}
	for _, r := range Records().List(tx.Snapshot(), "") {
		if r.GetOrder() != nil || r.GetFailure() != nil {
			r.Order, r.Retry = nil, r.GetFailure() != nil
			errs = append(errs, Records().Put(tx, random, r.GetHost(), r))
		}
	}
	return errors.Join(errs...)
}

// KeyChangeError returns why the leader cannot complete a change of the account's key, or "".
func KeyChangeError(s *store.Snapshot) string {
	if len(Keys().Get(s).GetNextAccountKey()) == 0 {
		return ""
	}
	return Account().Get(s).GetError()
}
