package usagelog

import (
	"encoding/binary"
	"iter"
	"log/slog"
	"os"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// lengthBytes is the size of the length that precedes a record.
const lengthBytes = 4

// Keys returns the key that encrypts new records, followed by older ones.
type Keys func() ([][]byte, error)

// Unseal supplies the keys, without which nothing is written or read: the names of services and routes belong to the
// swarm, which may be locked. It reports whether the older keys can be discarded.
func (l *Log) Unseal(keys Keys) (isResealed bool) {
	l.disk.Lock()
	defer l.disk.Unlock()
	l.closeFile() // the node may have joined another swarm
	l.keys = keys
	current := l.currentKeys()
	if len(current) < 2 {
		return true
	}
	err := reseal(l.dir, current)
	if err != nil {
		l.log.Warn("the usage history keeps its old key until the next start", slog.Any("error", err))
	}
	return err == nil
}

// currentKeys returns no keys while the node is locked or outside a swarm. Callers hold disk.
func (l *Log) currentKeys() [][]byte {
	if l.keys == nil {
		return nil
	}
	keys, err := l.keys()
	if err != nil {
		return nil
	}
	return keys
}

// reseal encrypts all files with the first key.
func reseal(dir string, keys [][]byte) error {
	files, err := storedFiles(dir)
	if err != nil {
		return err
	}
	for _, f := range files {
		old, err := f.read()
		if err != nil {
			return err
		}
		var data []byte
		for record := range decodeRecords(old, keys) {
			data, err = appendRecord(data, record, keys[0])
			if err != nil {
				return err
			}
		}
		if err := atomicfile.Write(f.path, data, 0o600); err != nil {
			return err
		}
	}
	return nil
}

// read returns the content that the file had when it was listed, as far as it is readable.
func (f storedFile) read() ([]byte, error) {
	if f.size > MaxBytes {
		return nil, nil
	}
	data, err := os.ReadFile(f.path)
	return data[:min(int64(len(data)), f.size)], err
}

// appendRecord appends an encrypted record to the content of a file.
func appendRecord(data []byte, record *skepv1.UsageMinute, key []byte) ([]byte, error) {
	plain, err := proto.Marshal(record)
	if err != nil {
		return nil, err
	}
	sealed, err := raftstore.Seal(key, plain)
	if err != nil {
		return nil, err
	}
	data = binary.LittleEndian.AppendUint32(data, uint32(len(sealed)))
	return append(data, sealed...), nil
}

// decodeRecords returns the records of a file, up to the first one that is damaged or has another key.
func decodeRecords(data []byte, keys [][]byte) iter.Seq[*skepv1.UsageMinute] {
	return func(yield func(*skepv1.UsageMinute) bool) {
		for len(data) >= lengthBytes {
			length := int(binary.LittleEndian.Uint32(data))
			data = data[lengthBytes:]
			if length == 0 || length > len(data) {
				return
			}
			plain, err := raftstore.Open(data[:length], keys...)
			record := new(skepv1.UsageMinute)
			if err != nil || proto.Unmarshal(plain, record) != nil || !yield(record) {
				return
			}
			data = data[length:]
		}
	}
}
