package raftstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
)

// cutTornEnd truncates the newest WAL file after its last complete record. It works in place, because a full disk
// is a common cause of the restart and has no room for a copy. The removed bytes are saved to a separate file if
// space allows.
func cutTornEnd(dir string, log *slog.Logger) (err error) {
	names, err := filepath.Glob(filepath.Join(dir, "*.wal")) // in their order
	if err != nil || len(names) == 0 {
		return errors.Join(err, fmt.Errorf("repair raft log: no file in %s", dir))
	}
	path := names[len(names)-1]
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("repair raft log: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	end, err := endOfRecords(f)
	if err != nil {
		return fmt.Errorf("repair raft log %s: %w", path, err)
	}
	if err := keepRest(f, end, path+".broken"); err != nil {
		log.Warn("cannot keep a copy of the incomplete end of the raft log", slog.Any("error", err))
	}
	if err := errors.Join(f.Truncate(end), f.Sync()); err != nil {
		return fmt.Errorf("repair raft log: %w", err)
	}
	return nil
}

// endOfRecords returns where the last whole record ends.
func endOfRecords(f *os.File) (int64, error) {
	decoder := wal.NewDecoder(recordFile{f})
	for record := new(walpb.Record); ; {
		end := decoder.LastOffset()
		switch err := decoder.Decode(record); {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return end, nil
		case err != nil:
			return 0, err
		case record.GetType() == wal.CrcType:
			if crc := decoder.LastCRC(); crc != 0 && record.Validate(crc) != nil {
				return 0, wal.ErrCRCMismatch
			}
			decoder.UpdateCRC(record.GetCrc())
		}
	}
}

// recordFile is a file as the decoder reads it.
type recordFile struct{ *os.File }

// FileInfo returns the result of Stat.
func (f recordFile) FileInfo() (fs.FileInfo, error) { return f.Stat() }

// keepRest copies f from an offset to path, without trailing zeros.
func keepRest(f *os.File, from int64, path string) error {
	if _, err := f.Seek(from, io.SeekStart); err != nil {
		return err
	}
	rest, err := io.ReadAll(f)
	rest = bytes.TrimRight(rest, "\x00")
	if err != nil || len(rest) == 0 {
		return err
	}
	if err := os.WriteFile(path, rest, 0o600); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
