package records

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"go.etcd.io/bbolt"

	"github.com/skep-dev/skep/internal/platform/bolt"
)

// digestBucket holds the digest of each record, because the database does not detect a flipped bit, which could
// change a name or path in a record. Its sequence also counts database changes. The latest number is stored beside
// the copies, to detect a database restored from an older copy, which is intact but lacks later changes.
const digestBucket = "digests"

func digestKey(kind, key string) []byte { return []byte(kind + "/" + key) }

// putText writes a record with its digest.
func putText(tx *bbolt.Tx, kind, key string, text []byte) error {
	sum := sha256.Sum256(text)
	return errors.Join(tx.Bucket([]byte(kind)).Put([]byte(key), text), tx.Bucket([]byte(digestBucket)).Put(digestKey(kind, key), sum[:]))
}

func deleteText(tx *bbolt.Tx, kind, key string) error {
	return errors.Join(tx.Bucket([]byte(kind)).Delete([]byte(key)), tx.Bucket([]byte(digestBucket)).Delete(digestKey(kind, key)))
}

var errChanged = errors.New("its digest does not match")

// checkDigest returns an error if a record was changed by damage and its copy was not.
func checkDigest(tx *bbolt.Tx, kind, key string, text, kept []byte) error {
	want := tx.Bucket([]byte(digestBucket)).Get(digestKey(kind, key))
	is := func(b []byte) bool { sum := sha256.Sum256(b); return bytes.Equal(sum[:], want) }
	if want != nil && !is(text) && is(kept) {
		return errChanged
	}
	return nil
}

// writerKey, among the digests, has the number of the last transaction that kept them. Versions before the digests
// change records without them, and count transactions all the same.
const writerKey = "transaction"

func noteWriter(tx *bbolt.Tx) error {
	return tx.Bucket([]byte(digestBucket)).Put([]byte(writerKey), []byte(strconv.Itoa(tx.ID())))
}

// adoptChanges gives records new digests if such a version wrote last. Its changes would look like damage.
func adoptChanges(tx *bbolt.Tx, kinds []Kind) error {
	digests := tx.Bucket([]byte(digestBucket))
	if last := digests.Get([]byte(writerKey)); last == nil || string(last) == strconv.Itoa(tx.ID()-1) {
		return nil
	}
	for _, k := range kinds {
		err := tx.Bucket([]byte(k.Name)).ForEach(func(key, text []byte) error {
			sum := sha256.Sum256(text)
			return digests.Put(digestKey(k.Name, string(key)), sum[:])
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// write changes the database and notes the number of the change.
func (d *DB) write(change func(*bbolt.Tx) error) error {
	number := uint64(0)
	err := d.db.Batch(func(tx *bbolt.Tx) (err error) {
		number, err = tx.Bucket([]byte(digestBucket)).NextSequence()
		if err != nil {
			return err
		}
		return errors.Join(change(tx), noteWriter(tx))
	})
	if err != nil {
		return err
	}
	if err := noteNewest(d.root, number); err != nil { // it may lag behind, but never run ahead
		d.log.Debug("sequence number of the latest change was not saved", slog.Any("error", err))
	}
	return nil
}

func newestPath(root string) string { return filepath.Join(root, "records", "newest") }

func noteNewest(root string, number uint64) error {
	path := newestPath(root)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(filepath.Dir(path), 0o700)
		if err == nil {
			f, err = os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		}
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt(fmt.Appendf(nil, "%020[1]d %020[1]d\n", number), 0) // in place, and twice, so that damage shows
	return errors.Join(err, f.Close())
}

// newest returns the number that was noted last, 0 if there is none that can be read.
func newest(root string) uint64 {
	text, err := os.ReadFile(newestPath(root))
	if err != nil {
		return 0
	}
	first, second, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	number, err := strconv.ParseUint(first, 10, 64)
	if err != nil || first != second {
		return 0
	}
	return number
}

// refuseOlder moves aside a database that lacks recorded changes. In that case it returns a new database and an
// error value that describes the damage.
func refuseOlder(root string, db *bbolt.DB) (*bbolt.DB, *bolt.DamageError, error) {
	has := uint64(0)
	err := db.View(func(tx *bbolt.Tx) error {
		if b := tx.Bucket([]byte(digestBucket)); b != nil {
			has = b.Sequence()
		}
		return nil
	})
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("read container database: %w", err), db.Close())
	}
	if has >= newest(root) {
		return db, nil, nil
	}
	damage := &bolt.DamageError{Path: db.Path(), Cause: errors.New("it was replaced by an older copy")}
	if err := db.Close(); err != nil {
		return nil, nil, fmt.Errorf("close container database: %w", err)
	}
	damage.Aside, err = bolt.SetAside(damage.Path)
	if err != nil {
		return nil, nil, err
	}
	db, _, err = bolt.Open(damage.Path)
	return db, damage, err
}
