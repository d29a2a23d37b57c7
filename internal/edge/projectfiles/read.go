package projectfiles

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/internal/core/release/projectvolumes"
)

// The limits keep a deployment within one request, and the swarm's state small.
const (
	// maxEntries and maxBytes limit one source.
	maxEntries = 500
	maxBytes   = projectvolumes.MaxFileBytes
	// maxCopies limits the files of a read-only directory, each of which is a mount.
	maxCopies = 100
	// maxTotal limits all sources together.
	maxTotal = 3 << 20
)

var errTooLarge = fmt.Errorf("it has more than %d files and directories, or more than %d MiB: copy it into an image with `build`, "+
	"or to a node, and write its absolute path there", maxEntries, maxBytes>>20)

// readOptions select what a tree has.
type readOptions struct {
	// keepLinks keeps the relative symbolic links that stay within the tree. All others are followed.
	keepLinks bool
	// skip, if not nil, omits a path below the top, and all below that.
	skip func(name string) bool
}

// reader collects one tree.
type reader struct {
	readOptions

	project *project
	tree    tree
	size    int64
}

// position is what an entry inherits from the directories above it.
type position struct {
	// top is the directory that a kept link must not leave: that of the tree, or the last link that was followed.
	top      string
	enclosed bool
}

// read returns the tree at a path of the project.
func (p *project) read(name string, o readOptions) (tree, error) {
	if _, err := p.root.Lstat(p.inRoot(name)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	at := position{top: name}
	for _, dir := range parents(name) {
		info, err := p.root.Stat(p.inRoot(dir))
		at.enclosed = at.enclosed || err == nil && isPrivate(info)
	}
	r := &reader{project: p, readOptions: o}
	if err := r.add(name, at); err != nil {
		return nil, err
	}
	return r.tree, nil
}

func isPrivate(info fs.FileInfo) bool { return info.Mode()&0o004 == 0 }

func (r *reader) add(name string, at position) error {
	if len(r.tree) > maxEntries {
		return errTooLarge
	}
	root, inRoot := r.project.root, r.project.inRoot(name)
	target, err := root.Readlink(inRoot)
	isLink := err == nil && name != at.top
	if isLink && r.keepLinks && staysWithin(below(at.top, name), target) {
		r.tree = append(r.tree, entry{path: name, link: filepath.ToSlash(target), attributes: attributes{mode: 0o777}})
		return nil
	}
	info, err := root.Stat(inRoot)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return unreadable(err)
	case err != nil:
		return fmt.Errorf("%s is a symbolic link that is broken, absolute or leads out of the project, or lies behind one: "+
			"replace the link with a copy (%w)", Shown(name), errors.Unwrap(err))
	case !info.IsDir() && !info.Mode().IsRegular():
		return fmt.Errorf("%s is a socket, a pipe or a device: remove it, or share it through a named volume", Shown(name))
	}
	resolved, err := r.project.resolve(name)
	if err != nil {
		return unreadable(err)
	}
	f, err := root.Open(inRoot)
	if err != nil {
		return unreadable(err)
	}
	defer f.Close() //nolint:errcheck // only read from
	e := entry{path: name, dir: info.IsDir(), private: isPrivate(info), enclosed: at.enclosed}
	if isLink {
		e.resolved, at.top = resolved, name
	}
	if e.dir {
		e.attributes = attributesOf(e, info)
		return r.addDirectory(f, e, position{top: at.top, enclosed: e.enclosed || e.private})
	}
	if err := r.project.checkWatched(resolved); err != nil {
		return err
	}
	return r.addFile(f, e, info)
}

// staysWithin reports whether a symbolic link, with its path in a tree, leads to another path of that tree.
func staysWithin(link, target string) bool {
	isRelative := !filepath.IsAbs(target) && !path.IsAbs(filepath.ToSlash(target))
	return isRelative && filepath.IsLocal(filepath.Join(path.Dir(link), target))
}

func (r *reader) addFile(f *os.File, e entry, info fs.FileInfo) (err error) {
	e.data, err = io.ReadAll(io.LimitReader(f, maxBytes+1))
	if err != nil {
		return unreadable(err)
	}
	if bytes.HasPrefix(e.data, []byte("SQLite format 3\x00")) {
		return database(e.path)
	}
	r.size += int64(len(e.data))
	if r.size > maxBytes {
		return errTooLarge
	}
	e.executable = info.Mode()&0o100 != 0 || !hasModes && bytes.HasPrefix(e.data, []byte("#!"))
	e.attributes = attributesOf(e, info)
	r.tree = append(r.tree, e)
	return nil
}

func (r *reader) addDirectory(f *os.File, e entry, inside position) error {
	omitted := func(name string) bool { return ignored(name) || r.skip != nil && r.skip(path.Join(e.path, name)) }
	var names []string
	for len(names) <= maxEntries { // which is enough to exceed the limit
		more, err := f.Readdirnames(2 * maxEntries)
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return unreadable(err)
		}
		names = append(names, slices.DeleteFunc(more, omitted)...)
	}
	for _, name := range []string{"PG_VERSION", "ibdata1", "WiredTiger", "dump.rdb", "appendonlydir"} {
		if slices.Contains(names, name) {
			return database(path.Join(e.path, name))
		}
	}
	slices.Sort(names)
	r.tree = append(r.tree, e)
	for _, name := range names {
		if err := r.add(path.Join(e.path, name), inside); err != nil {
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
		return tree{emptyDirectoryAt(name)}, nil
	}
	return nil, errors.New("files outside the directory of the compose file and its git repository are not copied: move it there, " +
		"or copy it to a node, and write its absolute path there")
}
