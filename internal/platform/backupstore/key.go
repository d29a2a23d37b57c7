package backupstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// KeyFile is the name of the file that holds the default backup key, in age format.
const KeyFile = "backup.key"

// formerFile is where a key is moved if the current passphrase does not decrypt it.
const formerFile = KeyFile + ".former"

// workFactor is the scrypt work factor. It is low because passphrases are 256-bit random keys.
const workFactor = 10

// Key returns the default backup key, generating it if needed. The file is encrypted with passphrase; if that is
// empty, it is protected only by its permissions.
func (s Store) Key(passphrase string) (*age.X25519Identity, error) {
	path := filepath.Join(s.Dir, KeyFile)
	data, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s.newKey(passphrase)
	case err != nil:
		return nil, fmt.Errorf("read backup key: %w", err)
	}
	key, sealed, err := openKey(data, passphrase)
	if err != nil {
		// Keep the old key: with its passphrase, it still decrypts older backups.
		if err := os.Rename(path, filepath.Join(s.Dir, formerFile)); err != nil {
			return nil, fmt.Errorf("set previous backup key aside: %w", err)
		}
		return s.newKey(passphrase)
	}
	if sealed != (passphrase != "") {
		return key, s.writeKey(key, passphrase)
	}
	return key, nil
}

// Protect changes the passphrase of the key file, if it exists, from was to now.
func (s Store) Protect(was, now string) error {
	data, err := os.ReadFile(filepath.Join(s.Dir, KeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read backup key: %w", err)
	}
	key, sealed, err := openKey(data, now)
	if err == nil && sealed == (now != "") {
		return nil
	}
	if err != nil {
		key, _, err = openKey(data, was)
		if err != nil {
			return err
		}
	}
	return s.writeKey(key, now)
}

func (s Store) newKey(passphrase string) (*age.X25519Identity, error) {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, fmt.Errorf("generate backup key: %w", err)
	}
	return key, s.writeKey(key, passphrase)
}

func (s Store) writeKey(key *age.X25519Identity, passphrase string) error {
	text := fmt.Sprintf("# public key: %s\n%s\n", key.Recipient(), key)
	if passphrase != "" {
		to, err := age.NewScryptRecipient(passphrase)
		if err != nil {
			return fmt.Errorf("seal backup key: %w", err)
		}
		to.SetWorkFactor(workFactor)
		var sealed bytes.Buffer
		w, err := age.Encrypt(&sealed, to)
		if err != nil {
			return fmt.Errorf("seal backup key: %w", err)
		}
		if _, err := io.WriteString(w, text); err != nil {
			return fmt.Errorf("seal backup key: %w", err)
		}
		if err := w.Close(); err != nil {
			return fmt.Errorf("seal backup key: %w", err)
		}
		text = sealed.String()
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return fmt.Errorf("create backup directory: %w", err)
	}
	return atomicfile.Write(filepath.Join(s.Dir, KeyFile), []byte(text), 0o600)
}

// Readable returns the names of the backups that the default key opens. If that needs a passphrase, they are those that it
// is made for: the backups before upgrades.
func (s Store) Readable() (names []string, sealed bool) {
	data, err := os.ReadFile(filepath.Join(s.Dir, KeyFile))
	if err != nil {
		return nil, false
	}
	if Sealed(data) {
		names, _ = s.list("upgrade") // none if the directory cannot be read
		return names, true
	}
	key, _, err := openKey(data, "")
	if err != nil {
		return nil, false
	}
	entries, _ := os.ReadDir(s.Dir) // as above
	for _, e := range entries {
		if e.Type().IsRegular() && opens(key, filepath.Join(s.Dir, e.Name())) {
			names = append(names, e.Name())
		}
	}
	return names, false
}

func opens(key age.Identity, path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // it was only read
	_, err = age.Decrypt(f, key)
	return err == nil
}

// Sealed reports whether the content of a key file needs a passphrase.
func Sealed(data []byte) bool { return bytes.HasPrefix(data, []byte("age-encryption.org/")) }

// Open decrypts a key file that is protected by a passphrase.
func Open(data []byte, passphrase string) ([]byte, error) {
	id, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, fmt.Errorf("decrypt backup key: %w", err)
	}
	r, err := age.Decrypt(bytes.NewReader(data), id)
	if err != nil {
		return nil, fmt.Errorf("decrypt backup key: %w", err)
	}
	return io.ReadAll(r)
}

func openKey(data []byte, passphrase string) (key *age.X25519Identity, sealed bool, err error) {
	sealed = Sealed(data)
	if sealed {
		data, err = Open(data, passphrase)
		if err != nil {
			return nil, sealed, err
		}
	}
	for line := range strings.Lines(string(data)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			key, err = age.ParseX25519Identity(line)
			return key, sealed, err
		}
	}
	return nil, sealed, errors.New("there is no key in the file")
}
