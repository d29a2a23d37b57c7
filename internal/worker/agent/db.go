package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/bolt"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// The buckets and keys of tasks.db, as SwarmKit lays it out: v1/tasks/<id>/{data,status,assigned}.
const (
	keyVersion  = "v1"
	keyTasks    = "tasks"
	keyData     = "data"
	keyStatus   = "status"
	keyAssigned = "assigned"
)

// Keys provides the keys that encrypt the task database, whose records contain service names, labels and
// environment variables.
type Keys interface {
	// TaskKeys returns the current key, followed by older keys that records may still be encrypted with.
	TaskKeys() ([][]byte, error)
	// ForgetOldTaskKey discards the older keys. It is called once all records use the current key.
	ForgetOldTaskKey() error
}

// database persists a node's tasks across restarts.
type database struct {
	db   *bbolt.DB
	keys Keys  // nil leaves the records unencrypted
	lost error // why earlier tasks were lost; nil if they were not
	// failed, which may be nil, is called when a write has failed or hangs.
	failed func(error)
	guard  stallGuard
}

// write runs a transaction, which may be batched with others.
func (d *database) write(change func(*bbolt.Tx) error) error {
	err := d.guard.do(func() error { return d.db.Batch(change) })
	if err == nil {
		return nil
	}
	if !errors.Is(err, errHangs) {
		err = fmt.Errorf("its task database cannot be written: %w", err)
	}
	if d.failed != nil {
		d.failed(err)
	}
	return &hostError{err}
}

// seal encrypts a record for storage.
func (d *database) seal(record []byte) ([]byte, error) {
	if d.keys == nil {
		return record, nil
	}
	keys, err := d.keys.TaskKeys()
	if err != nil {
		return nil, err
	}
	return raftstore.Seal(keys[0], record)
}

// open decrypts a stored record. Unencrypted records were written by Docker Engine or an older Skep. fresh reports
// that the record does not need re-encrypting.
func (d *database) open(record []byte) (plain []byte, fresh bool, err error) {
	if d.keys == nil {
		return record, true, nil
	}
	if !sealed(record) {
		return record, false, nil
	}
	keys, err := d.keys.TaskKeys()
	if err != nil {
		return nil, false, err
	}
	plain, err = raftstore.Open(record, keys[0])
	if err == nil || len(keys) == 1 {
		return plain, true, err
	}
	plain, err = raftstore.Open(record, keys[1:]...)
	return plain, false, err
}

// sealed reports whether a record is encrypted. Encrypted records begin with an algorithm and a ciphertext, whereas
// a task begins with its ID and a status with its time or state.
func sealed(record []byte) bool {
	var r api.MaybeEncryptedRecord
	return proto.Unmarshal(record, &r) == nil && len(r.ProtoReflect().GetUnknown()) == 0 &&
		r.GetAlgorithm() == api.MaybeEncryptedRecord_SECRETBOX_SALSA20_POLY1305 && len(r.GetNonce()) == 24
}

// stale reports whether any record is unencrypted or encrypted with an old key. Records that cannot be decrypted are
// ignored; load reports them.
func (d *database) stale() (found bool, err error) {
	err = d.db.View(func(tx *bbolt.Tx) error {
		return tasksOf(tx).ForEachBucket(func(id []byte) error {
			for _, key := range []string{keyData, keyStatus} {
				_, fresh, err := d.open(tasksOf(tx).Bucket(id).Get([]byte(key)))
				found = found || err == nil && !fresh
			}
			return nil
		})
	})
	return found, err
}

// reseal re-encrypts the database with the current key if it has stale records. It writes a new file, because freed
// pages in the old one would retain their contents.
func (d *database) reseal(path string) error {
	stale, err := d.stale()
	if err != nil {
		return fmt.Errorf("seal task database: %w", err)
	}
	if !stale {
		return nil
	}
	next := path + ".new"
	if err := errors.Join(os.RemoveAll(next), d.copyTo(next)); err != nil {
		return fmt.Errorf("seal task database: %w", err)
	}
	if err := errors.Join(d.db.Close(), atomicfile.Replace(next, path)); err != nil {
		return fmt.Errorf("seal task database: %w", err)
	}
	d.db, err = openFile(path, nil)
	return err
}

// copyTo writes the tasks, encrypted with the current key, to a new database.
func (d *database) copyTo(path string) error {
	to, err := openFile(path, nil)
	if err != nil {
		return err
	}
	err = d.db.View(func(from *bbolt.Tx) error {
		return to.Update(func(tx *bbolt.Tx) error {
			return tasksOf(from).ForEachBucket(func(id []byte) error {
				b, err := tasksOf(tx).CreateBucket(id)
				if err != nil {
					return err
				}
				return tasksOf(from).Bucket(id).ForEach(func(key, record []byte) error {
					if k := string(key); k == keyData || k == keyStatus {
						plain, _, err := d.open(record)
						if err != nil {
							return b.Put(key, record) // load reports it
						}
						record, err = d.seal(plain)
						if err != nil {
							return err
						}
					}
					return b.Put(key, record)
				})
			})
		})
	})
	return errors.Join(err, to.Close())
}

// openDatabase opens dir/tasks.db, creating it if needed. A corrupt file is set aside, which load reports; the
// managers assign the tasks again.
func openDatabase(dir string, keys Keys) (*database, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("open task database: %w", err)
	}
	path := filepath.Join(dir, "tasks.db")
	d := &database{keys: keys}
	var err error
	d.db, err = openFile(path, &d.lost)
	if err != nil {
		return nil, err
	}
	if keys == nil {
		return d, nil
	}
	if err := d.reseal(path); err != nil {
		return nil, errors.Join(err, d.db.Close())
	}
	return d, keys.ForgetOldTaskKey()
}

// openFile opens a task database and creates its buckets. If a corrupt file was set aside and lost is not nil, the
// reason is stored in *lost.
func openFile(path string, lost *error) (*bbolt.DB, error) {
	db, damage, err := bolt.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open task database: %w", err)
	}
	if damage != nil && lost != nil {
		*lost = fmt.Errorf("%w; the managers assign its tasks again", damage)
	}
	db.MaxBatchDelay = time.Millisecond
	err = db.Update(func(tx *bbolt.Tx) error {
		v, err := tx.CreateBucketIfNotExists([]byte(keyVersion))
		if err != nil {
			return err
		}
		_, err = v.CreateBucketIfNotExists([]byte(keyTasks))
		return err
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open task database: %w", err), db.Close())
	}
	return db, nil
}

func (d *database) close() error { return d.db.Close() }

func tasksOf(tx *bbolt.Tx) *bbolt.Bucket {
	return tx.Bucket([]byte(keyVersion)).Bucket([]byte(keyTasks))
}

// put writes tasks and their statuses atomically.
func (d *database) put(tasks ...*api.Task) error {
	type record struct{ id, data, status []byte }
	records := make([]record, 0, len(tasks))
	for _, task := range tasks {
		data := proto.CloneOf(task)
		data.Status = new(api.TaskStatus)
		rawTask, err := proto.Marshal(data)
		if err != nil {
			return fmt.Errorf("store task: %w", err)
		}
		rawStatus, err := proto.Marshal(task.GetStatus())
		if err != nil {
			return fmt.Errorf("store task: %w", err)
		}
		rawTask, err = d.seal(rawTask)
		if err != nil {
			return fmt.Errorf("store task: %w", err)
		}
		rawStatus, err = d.seal(rawStatus)
		if err != nil {
			return fmt.Errorf("store task: %w", err)
		}
		records = append(records, record{id: []byte(task.GetId()), data: rawTask, status: rawStatus})
	}
	return d.write(func(tx *bbolt.Tx) error {
		for _, r := range records {
			b, err := tasksOf(tx).CreateBucketIfNotExists(r.id)
			if err != nil {
				return err
			}
			if err := errors.Join(b.Put([]byte(keyData), r.data), b.Put([]byte(keyStatus), r.status),
				b.Put([]byte(keyAssigned), []byte{0xff})); err != nil {
				return err
			}
		}
		return nil
	})
}

// putStatus writes the status of a known task.
func (d *database) putStatus(id string, status *api.TaskStatus) error {
	raw, err := proto.Marshal(status)
	if err != nil {
		return fmt.Errorf("store task status: %w", err)
	}
	raw, err = d.seal(raw)
	if err != nil {
		return fmt.Errorf("store task status: %w", err)
	}
	return d.write(func(tx *bbolt.Tx) error {
		b := tasksOf(tx).Bucket([]byte(id))
		if b == nil {
			return nil // removed in the meantime
		}
		return b.Put([]byte(keyStatus), raw)
	})
}

// remove deletes a task.
func (d *database) remove(id string) error {
	return d.write(func(tx *bbolt.Tx) error {
		//nolint:staticcheck // the name is kept for compatibility
		if err := tasksOf(tx).DeleteBucket([]byte(id)); err != nil && !errors.Is(err, bbolt.ErrBucketNotFound) {
			return err
		}
		return nil
	})
}

// read decodes the record at key.
func (d *database) read(b *bbolt.Bucket, key string, into proto.Message) error {
	plain, _, err := d.open(b.Get([]byte(key)))
	if err != nil {
		return err
	}
	return proto.Unmarshal(plain, into)
}

// load returns the assigned tasks with their last status. broken has an error for each unreadable record, and for
// the loss of the whole database.
func (d *database) load() (tasks []*api.Task, broken []error) {
	if d.lost != nil {
		broken = append(broken, d.lost)
	}
	err := d.db.View(func(tx *bbolt.Tx) error {
		return tasksOf(tx).ForEachBucket(func(id []byte) error {
			b := tasksOf(tx).Bucket(id)
			if b.Get([]byte(keyAssigned)) == nil {
				return nil
			}
			task, status := new(api.Task), new(api.TaskStatus)
			if err := errors.Join(d.read(b, keyData, task), d.read(b, keyStatus, status)); err != nil {
				broken = append(broken, fmt.Errorf("task %s in database: %w", id, err))
				return nil
			}
			task.Status = status
			tasks = append(tasks, task)
			return nil
		})
	})
	if err != nil {
		broken = append(broken, err)
	}
	return tasks, broken
}
