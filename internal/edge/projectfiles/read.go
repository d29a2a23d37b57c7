package projectfiles

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// The limits keep a deployment within one request, and the swarm's state small.
const (
	// maxEntries and maxBytes limit one source.
	maxEntries = 500
	maxBytes   = 2 << 20
	// maxCopies limits the files of a read-only directory, each of which is a mount.
	maxCopies = 100
	// maxTotal limits all sources together.
	maxTotal = 3 << 20
)

var errTooLarge = fmt.Errorf("it has more than %d files and directories, or more than %d MiB: copy it into an image with `build`, "+
	"or to a node, and write its absolute path there", maxEntries, maxBytes>>20)

// entry is a file or directory of the project.
type entry struct {
	path            string // in the project
	data            []byte
	dir, executable bool
	// private is set if other users may not read it, and enclosed if they may not enter a directory above it.
	private, enclosed bool
}

// tree is what the client has at a source: nothing, a file, or a directory followed by its contents.
type tree []entry

func (t tree) missing() bool { return len(t) == 0 }
func (t tree) isFile() bool  { return len(t) == 1 && !t[0].dir }

// files counts the regular files.
func (t tree) files() (n int) {
	for _, e := range t {
		if !e.dir {
			n++
		}
	}
	return n
}

// reader collects one tree.
type reader struct {
	root *os.Root
	tree tree
	size int64
}

// read returns the tree at a path of the project. It follows the symbolic links that stay inside.
func read(root *os.Root, name string) (tree, error) {
	if _, err := root.Lstat(name); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	enclosed := false
	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		info, err := root.Stat(dir)
		enclosed = enclosed || err == nil && isPrivate(info)
	}
	r := &reader{root: root}
	if err := r.add(name, enclosed); err != nil {
		return nil, err
	}
	return r.tree, nil
}

func isPrivate(info fs.FileInfo) bool { return info.Mode()&0o004 == 0 }

func (r *reader) add(name string, enclosed bool) error {
	info, err := r.root.Stat(name)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return unreadable(err)
	case err != nil:
		return fmt.Errorf("%s is a symbolic link that is broken, absolute or leads out of the project, or lies behind one: "+
			"replace the link with a copy (%w)", Shown(name), errors.Unwrap(err))
	case !info.IsDir() && !info.Mode().IsRegular():
		return fmt.Errorf("%s is a socket, a pipe or a device: remove it, or share it through a named volume", Shown(name))
	case len(r.tree) > maxEntries:
		return errTooLarge
	}
	f, err := r.root.Open(name)
	if err != nil {
		return unreadable(err)
	}
	defer f.Close() //nolint:errcheck // only read from
	e := entry{path: name, dir: info.IsDir(), private: isPrivate(info), enclosed: enclosed}
	if e.dir {
		return r.addDirectory(f, e)
	}
	if e.data, err = io.ReadAll(io.LimitReader(f, maxBytes+1)); err != nil {
		return unreadable(err)
	}
	if bytes.HasPrefix(e.data, []byte("SQLite format 3\x00")) {
		return database(name)
	}
	if r.size += int64(len(e.data)); r.size > maxBytes {
		return errTooLarge
	}
	e.executable = info.Mode()&0o100 != 0 || runtime.GOOS == "windows" && bytes.HasPrefix(e.data, []byte("#!"))
	r.tree = append(r.tree, e)
	return nil
}

func (r *reader) addDirectory(f *os.File, e entry) error {
	names, err := f.Readdirnames(2 * maxEntries) // enough to exceed the limit, also if some are ignored
	if err != nil && !errors.Is(err, io.EOF) {
		return unreadable(err)
	}
	for _, name := range []string{"PG_VERSION", "ibdata1", "WiredTiger", "dump.rdb", "appendonlydir"} {
		if slices.Contains(names, name) {
			return database(path.Join(e.path, name))
		}
	}
	slices.Sort(names)
	r.tree = append(r.tree, e)
	for _, name := range slices.DeleteFunc(names, ignored) {
		if err := r.add(path.Join(e.path, name), e.enclosed || e.private); err != nil {
			return err
		}
	}
	return nil
}

// ignored reports whether a file belongs to git or to a file manager.
func ignored(name string) bool {
	return slices.Contains([]string{".git", ".gitkeep", ".gitignore", ".keep", ".DS_Store", "Thumbs.db"}, name)
}

func unreadable(err error) error {
	return fmt.Errorf("%w: make it readable, or move it out of the project to start with an empty volume", err)
}

func database(name string) error {
	return fmt.Errorf("%s belongs to a database, whose files are not copied: move the data out of the project to start with an "+
		"empty volume, and import a dump. Or copy it to a node, and write its absolute path there", Shown(name))
}

// peek returns the tree at a path outside the project, which must be missing or an empty directory.
func peek(local, name string) (tree, error) {
	entries, err := os.ReadDir(local)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err == nil && !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !ignored(e.Name()) }):
		return tree{{path: name, dir: true}}, nil
	}
	return nil, errors.New("files outside the directory of the compose file are not copied: move it into that directory, " +
		"or copy it to a node, and write its absolute path there")
}

var (
	privateKey = regexp.MustCompile(`PRIVATE KEY( BLOCK)?-----|AGE-SECRET-KEY-|PuTTY-User-Key-File|` +
		`(?i:private_?key"?\s*[=:]\s*"?[a-z0-9+/]{40})`)
	secretName = regexp.MustCompile(`\.(key|p8|p12|pfx|jks|keystore|keytab|der|env|pgpass|netrc)$|(^|/)(\.env\.[^/]*$|secrets?[/.])|passwd$`)
)

// confidential reports whether a file must be a secret, because every viewer can read a config.
func (e entry) confidential() bool {
	withoutUTF16 := bytes.ReplaceAll(e.data, []byte{0}, nil)
	return e.private || e.enclosed || secretName.MatchString(strings.ToLower(e.path)) || privateKey.Match(withoutUTF16)
}
