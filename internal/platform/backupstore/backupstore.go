package backupstore

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// room is the disk space that must remain free after a backup, because the running swarm has priority.
const room = 256 << 20

// stamp is the layout of the UTC timestamp in a backup's file name.
const stamp = "20060102T150405Z"

// Store is a directory of backups.
type Store struct{ Dir string }

// Put writes a backup of the given kind, encrypted to the recipients, and returns its path. It then deletes all but
// the newest keep backups of that kind. note, which may be empty, becomes part of the file name.
func (s Store) Put(kind, note string, now time.Time, data []byte, keep int, to ...age.Recipient) (string, error) {
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return "", fmt.Errorf("create backup directory: %w", err)
	}
	if err := s.checkRoom(len(data)); err != nil {
		return "", err
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, to...)
	if err != nil {
		return "", fmt.Errorf("encrypt backup: %w", err)
	}
	if _, err := w.Write(data); err != nil {
		return "", fmt.Errorf("encrypt backup: %w", err)
	}
	if err := w.Close(); err != nil {
		return "", fmt.Errorf("encrypt backup: %w", err)
	}
	name := plain(kind) + "-" + now.UTC().Format(stamp)
	if note != "" {
		name += "-" + plain(note)
	}
	path := filepath.Join(s.Dir, name+".backup")
	if err := atomicfile.Write(path, sealed.Bytes(), 0o600); err != nil {
		return "", err
	}
	all, err := s.list(kind)
	if err != nil {
		return path, err
	}
	// Always retain the new backup, even if an older one has a later timestamp because the clock was ahead.
	all = slices.DeleteFunc(all, func(name string) bool { return name == filepath.Base(path) })
	for _, old := range all[:max(0, len(all)-max(keep, 1)+1)] {
		err = errors.Join(err, os.Remove(filepath.Join(s.Dir, old)))
	}
	return path, err
}

// Newest returns when the newest backup of a kind was made, the zero time if there is none.
func (s Store) Newest(kind string) (time.Time, error) {
	all, err := s.list(kind)
	if err != nil || len(all) == 0 {
		return time.Time{}, err
	}
	made, err := time.Parse(stamp, all[len(all)-1][len(plain(kind))+1:][:len(stamp)])
	if err != nil {
		return time.Time{}, fmt.Errorf("read the name of a backup: %w", err)
	}
	return made, nil
}

// list returns the names of the backups of a kind, the oldest first.
func (s Store) list(kind string) ([]string, error) {
	entries, err := os.ReadDir(s.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list backups: %w", err)
	}
	named := regexp.MustCompile(`^` + regexp.QuoteMeta(plain(kind)) + `-\d{8}T\d{6}Z(-.*)?\.backup$`)
	var names []string
	for _, e := range entries { // sorted by name, and thus by time
		if named.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// plain sanitizes text for use in a file name.
func plain(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '/' || r < ' ' {
			return '_'
		}
		return r
	}, text)
}
