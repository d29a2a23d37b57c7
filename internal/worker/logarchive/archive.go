package logarchive

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// logName is the name of a task's newest log file. Rotated files add a suffix to it.
	logName = "log"
	// beginName is an empty file. Lines from before its modification time may have been deleted.
	beginName = "begin"
)

// Archive is the archive of one node. It is safe for concurrent use.
type Archive struct {
	Dir string
	// MaxAge is how long a log is kept after its last line. If it is zero, none is kept.
	MaxAge time.Duration
	// MaxBytes limits the size of all logs. Zero means a share of the file system.
	MaxBytes int64

	mu sync.Mutex // held while files are added or removed
}

// Task identifies the task of a log.
type Task struct {
	ID, ServiceID, ServiceName string
	Slot                       uint64
	// Begin, for Add, is the time before which rotation may have deleted lines, or zero.
	Begin time.Time
}

// Log is an archived log.
type Log struct {
	Task

	// Path is what package jsonlog reads.
	Path string
	// End is when the last line was written.
	End  time.Time
	Size int64
}

// Add archives the log at path, with its rotated files. It makes hard links, so the caller can then remove the files.
func (a *Archive) Add(t Task, path string) error {
	service, task := t.ServiceID+"."+t.ServiceName, strconv.FormatUint(t.Slot, 10)+"."+t.ID
	if t.ID == "" || t.ServiceID == "" || strings.ContainsRune(service+task, filepath.Separator) || service[0] == '.' {
		return fmt.Errorf("task %q of service %q has an invalid name", t.ID, t.ServiceName)
	}
	files, err := readDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	files = slices.DeleteFunc(files, func(f fs.FileInfo) bool { return !strings.HasPrefix(f.Name(), filepath.Base(path)) })
	if !slices.ContainsFunc(files, func(f fs.FileInfo) bool { return f.Size() > 0 }) {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.MaxAge == 0 {
		return errors.Join(os.MkdirAll(a.Dir, 0o700), raiseBegin(a.Dir, time.Now()))
	}
	dir := filepath.Join(a.Dir, service, task)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for _, f := range files {
		suffix := strings.TrimPrefix(f.Name(), filepath.Base(path))
		if err := os.Link(path+suffix, filepath.Join(dir, logName+suffix)); err != nil && !errors.Is(err, fs.ErrExist) {
			return errors.Join(err, raiseBegin(filepath.Dir(dir), f.ModTime()))
		}
	}
	return raiseBegin(filepath.Dir(dir), t.Begin)
}

// List returns the logs of the selected services, the oldest first. begin is the time before which some of their lines may
// have been deleted, or zero.
func (a *Archive) List(selected func(serviceID string) bool) (logs []Log, begin time.Time, _ error) {
	services, err := readDir(a.Dir)
	if err != nil {
		return nil, begin, err
	}
	begin = beginOf(a.Dir)
	for _, service := range services {
		id, name, _ := strings.Cut(service.Name(), ".")
		if !service.IsDir() || !selected(id) {
			continue
		}
		dir := filepath.Join(a.Dir, service.Name())
		more, err := logsIn(dir, Task{ServiceID: id, ServiceName: name})
		if err != nil {
			return nil, begin, err
		}
		logs, begin = append(logs, more...), later(begin, beginOf(dir))
	}
	slices.SortFunc(logs, func(x, y Log) int { return cmp.Or(x.End.Compare(y.End), cmp.Compare(x.ID, y.ID)) })
	return logs, begin, nil
}

// logsIn returns the logs in the directory of a service.
func logsIn(dir string, service Task) (logs []Log, _ error) {
	tasks, err := readDir(dir)
	if err != nil {
		return nil, err
	}
	for _, task := range tasks {
		if !task.IsDir() {
			continue
		}
		slot, id, _ := strings.Cut(task.Name(), ".")
		l := Log{Task: service, Path: filepath.Join(dir, task.Name(), logName)}
		l.ID = id
		l.Slot, _ = strconv.ParseUint(slot, 10, 64) // a log with a damaged name is still pruned
		files, err := readDir(filepath.Dir(l.Path))
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			l.End, l.Size = later(l.End, f.ModTime()), l.Size+f.Size()
		}
		logs = append(logs, l)
	}
	return logs, nil
}

// readDir lists a directory. It omits what is removed meanwhile.
func readDir(dir string) (list []fs.FileInfo, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			list = append(list, info)
		}
	}
	return list, nil
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// beginOf returns the time before which lines in a directory may have been deleted, or zero.
func beginOf(dir string) time.Time {
	info, err := os.Stat(filepath.Join(dir, beginName))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// raiseBegin records that lines up to a time have been deleted in a directory.
func raiseBegin(dir string, to time.Time) error {
	if !to.After(beginOf(dir)) {
		return nil
	}
	path := filepath.Join(dir, beginName)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	return os.Chtimes(path, to, to)
}
