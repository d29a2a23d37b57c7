package users

import (
	"io"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func authoritySetting() store.Setting[*skepv1.UserAuthority] {
	return store.Setting[*skepv1.UserAuthority]{
		Kind:        model.UserAuthorityKind,
		Description: "the authority that signs the certificates of the swarm's users",
	}
}

// Authority returns the CA that signs user certificates, or nil if none has been created.
func Authority(s *store.Snapshot) (*pki.Root, error) {
	stored, err := authoritySetting().Read(s)
	if stored == nil {
		return nil, err
	}
	return pki.ParseRoot(stored.GetCertificate(), stored.GetKey())
}

// NeedAuthority is like Authority, but creates the CA if there is none. IDs and keys are taken from random.
func NeedAuthority(tx *store.Tx, random io.Reader, now time.Time) (*pki.Root, error) {
	if root, err := Authority(tx.Snapshot()); root != nil || err != nil {
		return root, err
	}
	return NewAuthority(tx, random, now)
}

// NewAuthority creates a CA for users. It replaces any existing one, which invalidates that CA's certificates.
func NewAuthority(tx *store.Tx, random io.Reader, now time.Time) (*pki.Root, error) {
	root, err := pki.NewUsersRoot(random, now)
	if err != nil {
		return nil, err
	}
	return root, authoritySetting().Put(tx, random, &skepv1.UserAuthority{Certificate: root.CertPEM, Key: root.KeyPEM})
}

// CheckRotation refuses to replace the CA for a caller who is a user, because that would lock the user out.
func CheckRotation(user string) error {
	if user == "" {
		return nil
	}
	return model.Errorf(model.Precondition, "user %s: replacing the user CA would revoke the file that you are connected with, "+
		"so nothing was changed: run the command on a manager, or over SSH with `--host ssh://root@MANAGER`", user)
}
