package raftstore

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"go.etcd.io/etcd/server/v3/etcdserver/api/snap/snappb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

const snapSuffix = ".snap"

// SaveSnapshotFile writes a snapshot and returns when it is durable.
func (l *Log) SaveSnapshotFile(s *raftpb.Snapshot) error {
	data, err := Seal(*l.key.Load(), s.GetData())
	if err != nil {
		return err
	}
	metadata, err := proto.Marshal(&raftpb.Snapshot{Metadata: s.GetMetadata()})
	if err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	// A snapshot can be large and is written while the manager is busy. Write the two nested messages around the
	// encrypted data in parts, because marshalling each would copy the data.
	inner := [][]byte{lengthOf(dataOfSnapshot, len(data)), data, metadata}
	size, sum := 0, uint32(0)
	for _, part := range inner {
		size += len(part)
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), part)
	}
	outer, err := proto.Marshal(&snappb.Snapshot{Crc: new(sum)})
	if err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	parts := append([][]byte{outer, lengthOf(dataOfFile, size)}, inner...)
	name := fmt.Sprintf("%016x-%016x%s", s.GetMetadata().GetTerm(), s.GetMetadata().GetIndex(), snapSuffix)
	return l.reserve.within(func() error { return atomicfile.WriteParts(filepath.Join(l.dir, snapDir, name), 0o600, parts...) })
}

// The numbers of the fields with the data in the messages of a snapshot file.
const (
	dataOfSnapshot = 1 // of raftpb.Snapshot
	dataOfFile     = 2 // of snappb.Snapshot
)

// lengthOf returns the tag and length prefix of a bytes field.
func lengthOf(field protowire.Number, size int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.BytesType), uint64(size))
}

// Purge deletes the snapshots older than the newest 1+keepOld, and the files of the
// write-ahead log that hold nothing after the oldest snapshot kept.
func (l *Log) Purge(keepOld uint64) error {
	names, err := snapshotNames(filepath.Join(l.dir, snapDir))
	if err != nil || len(names) == 0 {
		return err
	}
	keep := min(uint64(len(names)), 1+keepOld)
	for _, name := range names[keep:] {
		if err := os.Remove(filepath.Join(l.dir, snapDir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("purge snapshots: %w", err)
		}
	}
	var term, index uint64
	if _, err := fmt.Sscanf(names[keep-1], "%016x-%016x"+snapSuffix, &term, &index); err != nil {
		return fmt.Errorf("purge raft log: snapshot name %q: %w", names[keep-1], err)
	}
	if err := l.wal.ReleaseLockTo(index); err != nil {
		return fmt.Errorf("purge raft log: %w", err)
	}
	return purgeWAL(filepath.Join(l.dir, walDir), index)
}

// DropBroken deletes the corrupt files and the Log that were set aside, because they are encrypted with a key that
// is no longer trusted.
func (l *Log) DropBroken() error {
	if err := os.RemoveAll(Aside(l.dir)); err != nil {
		return fmt.Errorf("delete damaged files: %w", err)
	}
	for _, dir := range []string{walDir, snapDir} {
		files, err := filepath.Glob(filepath.Join(l.dir, dir, "*.broken"))
		if err != nil {
			return fmt.Errorf("delete damaged files: %w", err)
		}
		for _, path := range files {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("delete damaged files: %w", err)
			}
		}
	}
	return nil
}

// purgeWAL deletes the files that come before the last one whose first index is not
// after index.
func purgeWAL(dir string, index uint64) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("purge raft log: %w", err)
	}
	var old []string
	for _, e := range entries {
		var seq, first uint64
		if !strings.HasSuffix(e.Name(), ".wal") {
			continue
		}
		if _, err := fmt.Sscanf(e.Name(), "%016x-%016x.wal", &seq, &first); err != nil {
			continue
		}
		if first <= index {
			old = append(old, e.Name())
		}
	}
	for i := range len(old) - 1 {
		if err := os.Remove(filepath.Join(dir, old[i])); err != nil {
			return fmt.Errorf("purge raft log: %w", err)
		}
	}
	return nil
}

// newestSnapshot returns the newest readable snapshot, or nil. Corrupt snapshots are renamed to .broken. A
// decryption failure or transient read error is returned instead, because the file may be intact.
func newestSnapshot(dir string, log *slog.Logger, keys [][]byte) (*raftpb.Snapshot, error) {
	names, err := snapshotNames(filepath.Join(dir, snapDir))
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		path := filepath.Join(dir, snapDir, name)
		s, err := readSnapshot(path, keys)
		if err == nil {
			return s, nil
		}
		if errors.Is(err, ErrDecrypt) || mayPass(err) && !errors.Is(err, syscall.EIO) { // EIO is permanent: a bad sector
			return nil, err
		}
		log.Warn("snapshot is damaged, using an older one", slog.String("path", path), slog.Any("error", err))
		if err := os.Rename(path, path+".broken"); err != nil {
			return nil, fmt.Errorf("put snapshot aside: %w", err)
		}
	}
	return nil, nil //nolint:nilnil // no snapshot is a normal state
}

func readSnapshot(path string, keys [][]byte) (*raftpb.Snapshot, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read snapshot: %w", err)
	}
	s, err := parseSnapshot(raw)
	if err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", path, err)
	}
	s.Data, err = Open(s.GetData(), keys...)
	if err != nil {
		return nil, fmt.Errorf("read snapshot %s: %w", path, err)
	}
	return s, nil
}

// parseSnapshot decodes a snapshot file up to its sealed data.
func parseSnapshot(raw []byte) (*raftpb.Snapshot, error) {
	var outer snappb.Snapshot
	if err := proto.Unmarshal(raw, &outer); err != nil {
		return nil, fmt.Errorf("decode file: %w", err)
	}
	if crc32.Checksum(outer.GetData(), crc32.MakeTable(crc32.Castagnoli)) != outer.GetCrc() {
		return nil, errors.New("checksum does not match")
	}
	s := new(raftpb.Snapshot)
	if err := proto.Unmarshal(outer.GetData(), s); err != nil {
		return nil, fmt.Errorf("decode snapshot: %w", err)
	}
	if s.GetMetadata().GetIndex() == 0 {
		return nil, errors.New("snapshot without index")
	}
	return s, nil
}

// snapshotNames returns the names of the snapshot files, newest first.
func snapshotNames(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	var names []string
	for _, e := range entries {
		var term, index uint64
		if !strings.HasSuffix(e.Name(), snapSuffix) {
			continue
		}
		if _, err := fmt.Sscanf(e.Name(), "%016x-%016x"+snapSuffix, &term, &index); err == nil {
			names = append(names, e.Name())
		}
	}
	slices.Sort(names)
	slices.Reverse(names)
	return names, nil
}
