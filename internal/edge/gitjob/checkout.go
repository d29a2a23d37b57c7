package gitjob

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"unicode"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/object"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

const (
	// maxPath bounds a path in a checkout, and the target of a link.
	maxPath = 4000
	// maxNotes bounds the notes of a checkout.
	maxNotes = 10
	// lfsPointer begins a file whose content is in Git LFS.
	lfsPointer = "version https://git-lfs.github.com/spec/"
)

var errWrongContent = errors.New("the content differs from the commit")

func describe(c *object.Commit) *skepv1.GitCommit {
	subject, _, _ := strings.Cut(strings.TrimSpace(c.Message), "\n")
	commit := &skepv1.GitCommit{Id: c.Hash.String(), Subject: subject, Author: c.Author.Name}
	gitsource.CleanCommit(commit)
	return commit
}

// digest identifies the content of some paths of a commit. Without paths it is the commit's ID.
func digest(c *object.Commit, paths []string) (string, error) {
	tree, err := c.Tree()
	if err != nil || len(paths) == 0 {
		return c.Hash.String(), err
	}
	sum := sha256.New()
	for _, name := range paths {
		entry, err := tree.FindEntry(name)
		if err != nil {
			return c.Hash.String(), fmt.Errorf("the repository has no %q: add it, or repeat your `skep git add` command with other paths",
				name)
		}
		_, _ = fmt.Fprintln(sum, name, entry.Mode, entry.Hash) // a hash takes all
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

// limits are what a checkout may still write.
type limits struct{ files, bytes int64 }

// writer writes the files of a commit. No entry reaches outside of its root or replaces another one.
type writer struct {
	root  *os.Root
	left  limits
	notes []string
}

// checkout writes the files of a commit to a new directory, without hooks, filters or submodules. The notes name what it
// has left out.
func checkout(c *object.Commit, dir string, allowed limits) (notes []string, _ error) {
	tree, err := c.Tree()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close() //nolint:errcheck // only a handle
	w := &writer{root: root, left: allowed}
	err = w.tree(tree, "")
	return w.notes[:min(len(w.notes), maxNotes)], err
}

func (w *writer) tree(t *object.Tree, dir string) error {
	for _, entry := range t.Entries {
		name := path.Join(dir, entry.Name)
		w.left.files--
		if w.left.files < 0 {
			return errTooLarge
		}
		if !fs.ValidPath(entry.Name) || entry.Name == "." || strings.Contains(entry.Name, "/") || len(name) > maxPath {
			return fmt.Errorf("the commit has the invalid name %.100q in directory %.100q: rename it", entry.Name, dir)
		}
		if err := w.entry(t, entry, name); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) entry(parent *object.Tree, entry object.TreeEntry, name string) error {
	if entry.Mode == filemode.Submodule {
		w.notes = append(w.notes, fmt.Sprintf("%q is a submodule, and is left empty", name))
		return w.root.Mkdir(name, 0o755)
	}
	parent, entry = withPrintableName(*parent, entry)
	if entry.Mode == filemode.Dir {
		below, err := parent.Tree(entry.Name)
		if err == nil {
			err = w.root.Mkdir(name, 0o755)
		}
		if err != nil {
			return fmt.Errorf("check out %q: %w", name, err)
		}
		return w.tree(below, name)
	}
	file, err := parent.TreeEntryFile(&entry)
	if err == nil {
		w.left.bytes -= file.Size
		if w.left.bytes < 0 {
			return errTooLarge
		}
		err = w.file(file, entry.Hash, name)
	}
	if err != nil {
		return fmt.Errorf("check out %q: %w", name, err)
	}
	return nil
}

// withPrintableName returns a tree with only one entry, whose name has no control characters. The library refuses to read
// an entry that has some, although git checks it out: macOS keeps the icon of a folder in "Icon\r".
func withPrintableName(t object.Tree, entry object.TreeEntry) (*object.Tree, object.TreeEntry) {
	entry.Name = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '_'
		}
		return r
	}, entry.Name)
	t.Entries = []object.TreeEntry{entry}
	return &t, entry
}

// file writes a file or a symbolic link, and verifies that it has the content that the commit names.
func (w *writer) file(file *object.File, id plumbing.Hash, name string) error {
	blob, err := file.Reader()
	if err != nil {
		return err
	}
	defer blob.Close() //nolint:errcheck // only read
	written := plumbing.NewHasher(plumbing.BlobObject, file.Size)
	content := io.TeeReader(io.LimitReader(blob, file.Size), written)
	if file.Mode == filemode.Symlink {
		err = w.link(content, name)
	} else {
		err = w.regular(content, name, file.Mode)
	}
	if err == nil && written.Sum() != id {
		return fmt.Errorf("%w: its hash is %s instead of %s. Run `skep git sync` to try again, or deploy from CI with `skep deploy`",
			errWrongContent, written.Sum(), id)
	}
	return err
}

// link creates a symbolic link. It can only lead to the files of the job's container, which hold no secret.
func (w *writer) link(content io.Reader, name string) error {
	target, err := io.ReadAll(io.LimitReader(content, maxPath+1))
	if err != nil {
		return err
	}
	if len(target) > maxPath {
		return fmt.Errorf("the target of the symbolic link exceeds %d bytes: shorten it", maxPath)
	}
	return w.root.Symlink(string(target), name)
}

func (w *writer) regular(content io.Reader, name string, gitMode filemode.FileMode) error {
	buffered := bufio.NewReader(content)
	if start, _ := buffered.Peek(len(lfsPointer)); string(start) == lfsPointer {
		w.notes = append(w.notes, fmt.Sprintf("%q is in Git LFS, and only its pointer is checked out", name))
	}
	mode := os.FileMode(0o644)
	if gitMode == filemode.Executable {
		mode = 0o755
	}
	out, err := w.root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, buffered)
	return errors.Join(err, out.Close())
}
