package people

import (
	"io"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/pki"
	"github.com/skep-dev/skep/core/store"
)

func authoritySetting() store.Setting[*skepv1.UserAuthority] {
	return store.Setting[*skepv1.UserAuthority]{
		Kind:        model.UserAuthorityKind,
		Description: "the authority that signs the certificates of the swarm's users",
	}
}

// Authority returns what signs the certificates of a swarm's users; nil if the swarm never had any.
func Authority(s *store.Snapshot) (*pki.Root, error) {
	stored, err := authoritySetting().Read(s)
	if stored == nil {
		return nil, err
	}
	return pki.ParseRoot(stored.GetCertificate(), stored.GetKey())
}

// NeedAuthority is Authority, but makes one where there is none. Ids and keys are taken from random.
func NeedAuthority(tx *store.Tx, random io.Reader, now time.Time) (*pki.Root, error) {
	if root, err := Authority(tx.Snapshot()); root != nil || err != nil {
		return root, err
	}
	return NewAuthority(tx, random, now)
}

// NewAuthority makes an authority in the place of the one that there is, whose certificates are worth nothing then.
func NewAuthority(tx *store.Tx, random io.Reader, now time.Time) (*pki.Root, error) {
	root, err := pki.NewUsersRoot(random, now)
	if err != nil {
		return nil, err
	}
	return root, authoritySetting().Put(tx, random, &skepv1.UserAuthority{Certificate: root.CertPEM, Key: root.KeyPEM})
}
