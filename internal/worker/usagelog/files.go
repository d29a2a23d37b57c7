package usagelog

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

const (
	// MaxBytes bounds the files of the past hours. The oldest are removed first.
	MaxBytes = 64 << 20
	// keptHours includes the current hour, which has a file after a restart.
	keptHours = int(usagehistory.Retention/time.Hour) + 1
	// blockBytes is the least space that a file takes.
	blockBytes = 4096
	// hourLayout is the format of the hour, in UTC, that begins the name of a file.
	hourLayout = "2006010215"
)

// hourFile is the file that is being written. A daemon never appends to the file of another.
type hourFile struct {
	file      *os.File
	hour      time.Time
	positions map[Subject]uint64
	hasRecord bool
}

func createHourFile(dir string, hour time.Time) (*hourFile, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	file, err := os.CreateTemp(dir, hour.UTC().Format(hourLayout)+"-")
	if err != nil {
		return nil, err
	}
	return &hourFile{file: file, hour: hour, positions: map[Subject]uint64{}}, nil
}

func (f *hourFile) append(m *minute, key []byte) error {
	data, err := appendRecord(nil, m.record(f.positions), key)
	if err != nil {
		return err
	}
	if _, err := f.file.Write(data); err != nil {
		return err
	}
	f.hasRecord = true
	return nil
}

// close closes the file. It removes one without a record, so that a full disk does not collect them.
func (f *hourFile) close() {
	_ = f.file.Close() // an error loses only history
	if !f.hasRecord {
		_ = os.Remove(f.file.Name()) // prune tries again
	}
}

// storedFile is a file of the history.
type storedFile struct {
	path string
	hour time.Time
	size int64
}

// storedFiles returns the files of the history, the oldest first.
func storedFiles(dir string) ([]storedFile, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var files []storedFile
	for _, entry := range entries {
		prefix, _, _ := strings.Cut(entry.Name(), "-")
		hour, err := time.Parse(hourLayout, prefix)
		if err != nil || !entry.Type().IsRegular() {
			continue
		}
		info, err := entry.Info()
		if err != nil {
			continue
		}
		files = append(files, storedFile{path: filepath.Join(dir, entry.Name()), hour: hour, size: info.Size()})
	}
	return files, nil
}

// prune keeps the newest files that fit MaxBytes and have a week's number of hours. It does not ask the clock, so a wrong
// one cannot erase the history.
func prune(dir string) error {
	files, err := storedFiles(dir)
	if err != nil {
		return err
	}
	var total int64
	hours := map[time.Time]bool{}
	for _, f := range slices.Backward(files) {
		total += max(f.size, blockBytes)
		hours[f.hour] = true
		if total > MaxBytes || len(hours) > keptHours {
			_ = os.Remove(f.path) // it is tried again in an hour, and must not keep new history from being written
		}
	}
	return nil
}
