// Package keystore keeps a node's identity on disk: its root bundle, certificate and
// private key, and in the key file's headers the data encryption key of its raft log. The
// layout is SwarmKit's, below <data root>/swarm/certificates.
//
// A Store serializes its writes and is safe for concurrent use; one process owns the directory. core/access/pki defines
// the file formats.
package keystore

import (
	"crypto"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"sync"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

const (
	rootFile    = "swarm-root-ca.crt"
	rootKeyFile = "swarm-root-ca.key"
	certFile    = "swarm-node.crt"
	keyFile     = "swarm-node.key"
	// pendingCert holds a new certificate while the key is being replaced.
	pendingCert = ".swarm-node.crt"

	kekVersionHeader = "kek-version"
)

// ErrNone means that the directory holds no identity.
var ErrNone = &model.Error{Kind: model.NotFound, Text: "this node has no certificate"}

// Identity is a node's trusted roots, certificate and private key.
type Identity struct {
	// RootPEM is the trusted bundle, exactly as it was served.
	RootPEM []byte
	// ChainPEM is the node's certificate and its intermediates.
	ChainPEM []byte
	Key      crypto.Signer
}

// Store is one directory of certificates.
type Store struct {
	dir string

	mu sync.Mutex
	// file is the key file as it is on disk; its Key is nil before Load or Save.
	file pki.KeyFile
	// kek encrypts the key file; empty unless managers are locked.
	kek        []byte
	kekVersion uint64
	// worker is set once the identity was replaced by a worker's.
	worker bool
	rotate chan struct{}
}

// DamageError reports that one of an identity's files is missing or unreadable.
type DamageError struct {
	Path string
	Err  error
}

// Error names the file first.
func (e *DamageError) Error() string { return e.Path + ": " + e.Err.Error() }

// Unwrap returns the underlying error.
func (e *DamageError) Unwrap() error { return e.Err }

// New returns the Store for dir. Call Prepare before using it.
func New(dir string) *Store { return &Store{dir: dir, rotate: make(chan struct{}, 1)} }

// Open is New and Prepare.
func Open(dir string) (*Store, error) {
	s := New(dir)
	if err := s.Prepare(); err != nil {
		return nil, err
	}
	return s, nil
}

// Prepare creates the directory if needed and removes temporary files left by interrupted writes, which may hold an
// unencrypted copy of a key that has since been encrypted.
func (s *Store) Prepare() error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return fmt.Errorf("open certificates: %w", err)
	}
	stale, err := filepath.Glob(s.path(".*" + keyFile + "*"))
	if err != nil {
		return fmt.Errorf("open certificates: %w", err)
	}
	for _, path := range stale {
		if err := os.Remove(path); err != nil {
			return fmt.Errorf("open certificates: %w", err)
		}
	}
	return nil
}

func (s *Store) path(name string) string { return filepath.Join(s.dir, name) }

// Load reads the identity. kek decrypts the key file and may be nil. Load returns ErrNone if there is no identity,
// pki.ErrLocked if the key file needs a different kek, and otherwise a DamageError naming the faulty file.
func (s *Store) Load(kek []byte) (Identity, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.load(kek)
}

// Reload is Load with the key encryption key that is in use.
func (s *Store) Reload() (Identity, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.load(s.kek)
}

func (s *Store) load(kek []byte) (Identity, error) {
	file, err := s.readKey(kek)
	if err != nil {
		return Identity{}, err
	}
	root, err := os.ReadFile(s.path(rootFile))
	if err == nil {
		_, err = pki.ParseRoot(root, nil)
	}
	if err != nil {
		return Identity{}, &DamageError{Path: s.path(rootFile), Err: err}
	}
	chain, err := s.matchingChain(file.Key)
	if err != nil {
		return Identity{}, err
	}
	s.file, s.kek = file, kek
	s.kekVersion, _ = strconv.ParseUint(file.Headers[kekVersionHeader], 10, 64)
	s.worker = false
	return Identity{RootPEM: root, ChainPEM: chain, Key: file.Key}, nil
}

// readKey reads the key file. The certificate is installed after the key, so a certificate without a key indicates
// damage rather than an interrupted first write.
func (s *Store) readKey(kek []byte) (pki.KeyFile, error) {
	data, err := os.ReadFile(s.path(keyFile))
	if errors.Is(err, fs.ErrNotExist) {
		if _, certErr := os.Stat(s.path(certFile)); errors.Is(certErr, fs.ErrNotExist) {
			return pki.KeyFile{}, ErrNone
		}
	}
	if err != nil {
		return pki.KeyFile{}, &DamageError{Path: s.path(keyFile), Err: err}
	}
	file, err := pki.DecodeKeyFile(data, kek)
	if err != nil && !errors.Is(err, pki.ErrLocked) {
		return pki.KeyFile{}, &DamageError{Path: s.path(keyFile), Err: err}
	}
	return file, err
}

// Keys returns the node's private key and the data encryption keys of its raft log, newest first. It works even if
// the identity's other files are damaged.
func (s *Store) Keys(kek []byte) (key crypto.Signer, deks [][]byte, err error) {
	file, err := s.readKey(kek)
	if err != nil {
		return nil, nil, err
	}
	opened := &Store{file: file, kek: kek}
	for _, header := range []string{pendingHeader, dekHeader} {
		dek, err := opened.openKey(header)
		if err != nil {
			return nil, nil, &DamageError{Path: s.path(keyFile), Err: err}
		}
		if dek != nil {
			deks = append(deks, dek)
		}
	}
	return file.Key, deks, nil
}

// Repair repairs an identity whose key is intact by replacing its root bundle and certificate. A nil argument leaves
// that file unchanged.
func (s *Store) Repair(rootPEM, chainPEM []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if rootPEM != nil {
		if err := s.SaveRoot(rootPEM); err != nil {
			return err
		}
	}
	if chainPEM == nil {
		return nil
	}
	return atomicfile.Write(s.path(certFile), chainPEM, 0o644)
}

// matchingChain returns the certificate that matches key: the current one, or the pending one of an interrupted
// replacement, which it completes.
func (s *Store) matchingChain(key crypto.Signer) ([]byte, error) {
	for _, name := range []string{certFile, pendingCert} {
		chain, err := os.ReadFile(s.path(name))
		if err != nil {
			continue
		}
		certs, err := pki.ParseCerts(chain)
		if err != nil {
			continue
		}
		if !pki.Belongs(certs[0], key) {
			continue
		}
		if name == pendingCert {
			if err := os.Rename(s.path(pendingCert), s.path(certFile)); err != nil {
				return nil, fmt.Errorf("finish replacing the certificate: %w", err)
			}
		}
		return chain, nil
	}
	return nil, &DamageError{Path: s.path(certFile), Err: errors.New("no certificate that belongs to the node's key")}
}

// Root returns the root bundle, which is stored unencrypted.
func (s *Store) Root() ([]byte, error) {
	data, err := os.ReadFile(s.path(rootFile))
	if err != nil {
		return nil, fmt.Errorf("read root certificate: %w", err)
	}
	return data, nil
}

// Chain returns the node's certificate and its intermediates, which are stored unencrypted.
func (s *Store) Chain() ([]byte, error) {
	data, err := os.ReadFile(s.path(certFile))
	if err != nil {
		return nil, fmt.Errorf("read certificate: %w", err)
	}
	return data, nil
}

// SaveRoot writes the root bundle.
func (s *Store) SaveRoot(rootPEM []byte) error {
	return atomicfile.Write(s.path(rootFile), rootPEM, 0o644)
}

// Save replaces the root, certificate and key. It preserves the key file's headers and key encryption key.
func (s *Store) Save(id Identity) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.save(id, func() error { return s.writeKey(s.file.Headers) })
}

// SaveManager is Save for a node that becomes a manager. kek is the swarm's key encryption key, which is empty if
// autolock is off.
func (s *Store) SaveManager(id Identity, kek []byte, version uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.worker = false
	return s.save(id, func() error { return s.rekey(kek, version) })
}

// SaveWorker is Save for a node that becomes a worker. The key file is written unencrypted, and later calls to
// Follow have no effect.
func (s *Store) SaveWorker(id Identity) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.worker = true
	return s.save(id, func() error { return s.rekey(nil, 0) })
}

// save implements Save; writeKey writes the key file. Callers hold mu.
func (s *Store) save(id Identity, writeKey func() error) error {
	if err := s.SaveRoot(id.RootPEM); err != nil {
		return err
	}
	if err := atomicfile.Write(s.path(pendingCert), id.ChainPEM, 0o644); err != nil {
		return err
	}
	old := s.file.Key
	s.file.Key = id.Key
	if err := writeKey(); err != nil {
		s.file.Key = old
		return err
	}
	if err := os.Rename(s.path(pendingCert), s.path(certFile)); err != nil {
		return fmt.Errorf("replace certificate: %w", err)
	}
	return nil
}

// writeKey writes the key file with headers and keeps them. Callers hold mu.
func (s *Store) writeKey(headers map[string]string) error {
	next := map[string]string{}
	maps.Copy(next, headers)
	next[kekVersionHeader] = strconv.FormatUint(s.kekVersion, 10)
	data, err := pki.EncodeKeyFile(rand.Reader, pki.KeyFile{Key: s.file.Key, Headers: next}, s.kek)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(s.path(keyFile), data, 0o600); err != nil {
		return err
	}
	s.file.Headers = next
	return nil
}

// Clear deletes the identity.
func (s *Store) Clear() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.file, s.kek, s.kekVersion, s.worker = pki.KeyFile{}, nil, 0, false
	var errs []error
	for _, name := range []string{keyFile, certFile, pendingCert, rootFile, rootKeyFile} {
		if err := os.Remove(s.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
