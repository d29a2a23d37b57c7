// Package records persists the runtime's container, volume and image state across daemon restarts, as one JSON
// document per object in the database containers.db.
//
// Losing that file must not lose containers. Each essential record therefore has a copy in its own file, and a
// database that is corrupt, missing or outdated (newest.go) is rebuilt from the copies (rebuild.go). Record contents
// are opaque to this package. A Bucket has one owner and is safe for concurrent use.
package records

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/bbolt"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/bolt"
)

// Kind is one kind of records.
type Kind struct {
	// Name is the name of the database bucket, of the directory of copies, and of the directory in the data root
	// that has a subdirectory for each record, named by its key.
	Name string
	// Lost returns a placeholder for such a subdirectory whose record and copy are both lost, or nil to skip it.
	// If Lost is nil, the kind has no copies: its records are expendable.
	Lost func(folder fs.FileInfo) any
}

// DB is the database.
type DB struct {
	root string
	log  *slog.Logger
	db   *bbolt.DB
}

// Open opens the database below a data root, and makes it if need be.
func Open(root string, log *slog.Logger, kinds ...Kind) (*DB, error) {
	path := filepath.Join(root, "containers.db")
	_, err := os.Stat(path)
	gone := errors.Is(err, fs.ErrNotExist)
	db, damage, err := bolt.Open(path)
	if err != nil {
		return nil, err
	}
	if !gone && damage == nil {
		db, damage, err = refuseOlder(root, db)
		if err != nil {
			return nil, err
		}
	}
	d := &DB{root: root, log: log, db: db}
	db.MaxBatchDelay = 500 * time.Microsecond
	err = db.Update(func(tx *bbolt.Tx) error {
		digests, err := tx.CreateBucketIfNotExists([]byte(digestBucket))
		if err != nil {
			return err
		}
		for _, k := range kinds {
			if _, err := tx.CreateBucketIfNotExists([]byte(k.Name)); err != nil {
				return err
			}
		}
		if err := errors.Join(adoptChanges(tx, kinds), noteWriter(tx)); err != nil {
			return err
		}
		if gone || damage != nil {
			return errors.Join(d.rebuild(tx, kinds, damage), digests.SetSequence(newest(root)))
		}
		return nil
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("prepare container database: %w", err), db.Close())
	}
	return d, nil
}

// Close closes the database.
func (d *DB) Close() error { return d.db.Close() }

// Bucket returns the records of a kind that Open was given.
func (d *DB) Bucket(k Kind) *Bucket { return &Bucket{d: d, name: k.Name, copied: k.Lost != nil} }

// Bucket holds the records of one kind, by key.
type Bucket struct {
	d      *DB
	name   string
	copied bool
}

// Put writes a record. It is on disk when Put returns.
func (b *Bucket) Put(key string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s record: %w", b.name, err)
	}
	err = b.d.write(func(tx *bbolt.Tx) error { return putText(tx, b.name, key, text) })
	if err != nil {
		return fmt.Errorf("save %s record: %w", b.name, err)
	}
	b.copy(key, text)
	return nil
}

// Delete removes a record, if there is one.
func (b *Bucket) Delete(key string) error {
	err := b.d.write(func(tx *bbolt.Tx) error { return deleteText(tx, b.name, key) })
	if err != nil {
		return fmt.Errorf("delete %s record: %w", b.name, err)
	}
	if err := os.Remove(b.d.copyPath(b.name, key)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete copy of %s record: %w", b.name, err)
	}
	return nil
}

// Load calls f with every record, by key; decode reads the record into a value. If that fails, the
// record is damaged and has no copy that could be read either. Copies of records that are no longer
// there are removed, or they would come back when the database is made again.
func (b *Bucket) Load(f func(key string, decode func(into any) error) error) error {
	known := map[string]bool{}
	err := b.d.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(b.name)).ForEach(func(k, text []byte) error {
			key := string(k)
			known[key] = true
			return f(key, func(into any) error { return b.decode(tx, key, text, into) })
		})
	})
	if err != nil {
		return fmt.Errorf("read %s records: %w", b.name, err)
	}
	copies, err := filepath.Glob(b.d.copyPath(b.name, "*"))
	if err != nil {
		return fmt.Errorf("list copies of records: %w", err)
	}
	for _, path := range copies {
		if known[keyOf(path)] {
			continue
		}
		if err := os.Remove(path); err != nil {
			return fmt.Errorf("remove copy of a former record: %w", err)
		}
	}
	return nil
}

// copyPath is where the copy of a record is.
func (d *DB) copyPath(kind, key string) string {
	return filepath.Join(d.root, "records", kind, key+".json")
}

// keyOf is the key of the record whose copy is at path.
func keyOf(path string) string { return strings.TrimSuffix(filepath.Base(path), ".json") }

// copy writes the copy of a record. It does not sync: what a power cut or an error keeps from disk is
// written at the next start, when the database has it.
func (b *Bucket) copy(key string, text []byte) {
	if !b.copied {
		return
	}
	if err := writeFile(b.d.copyPath(b.name, key), text); err != nil {
		b.d.log.Warn("copy of a record was not written", slog.String("kind", b.name), slog.String("key", key), slog.Any("error", err))
	}
}

// writeFile replaces a file atomically, and creates its directory if necessary.
func writeFile(path string, text []byte) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteNoSync(path, text, 0o600)
}
