package keystore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// ProvidedRoot returns the root certificate and optional key that an administrator placed in the directory of a node
// without an identity, to initialize a swarm with. Both are nil if there is no certificate.
func (s *Store) ProvidedRoot() (certPEM, keyPEM []byte, err error) {
	certPEM, err = optional(s.path(rootFile))
	if err != nil || certPEM == nil {
		return nil, nil, err
	}
	keyPEM, err = optional(s.path(rootKeyFile))
	return certPEM, keyPEM, err
}

// ForgetProvidedKey deletes the key file that ProvidedRoot read. Once the swarm has the key, it stores it encrypted.
func (s *Store) ForgetProvidedKey() error {
	if err := os.Remove(s.path(rootKeyFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete root key: %w", err)
	}
	return nil
}

func optional(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read root: %w", err)
	}
	return data, nil
}
