package gitjob

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/storage/memory"
)

// objects writes git objects without any check, as a hostile server may send them.
type objects struct {
	*memory.Storage

	t *testing.T
}

func (o objects) put(kind plumbing.ObjectType, data string) plumbing.Hash {
	encoded := new(plumbing.MemoryObject)
	encoded.SetType(kind)
	_, _ = encoded.Write([]byte(data))
	hash, err := o.SetEncodedObject(encoded)
	if err != nil {
		o.t.Fatal(err)
	}
	return hash
}

func entry(mode filemode.FileMode, name string, hash plumbing.Hash) string {
	return strings.TrimLeft(mode.String(), "0") + " " + name + "\x00" + string(hash[:])
}

func (o objects) file(mode filemode.FileMode, name, text string) string {
	return entry(mode, name, o.put(plumbing.BlobObject, text))
}

func (o objects) dir(name string, entries ...string) string {
	return entry(filemode.Dir, name, o.put(plumbing.TreeObject, strings.Join(entries, "")))
}

// checkout checks a commit with some entries out into the directory repository of a new directory, which it returns.
func (o objects) checkout(entries ...string) (dir string, notes []string, _ error) {
	tree := o.put(plumbing.TreeObject, strings.Join(entries, ""))
	commit, err := object.GetCommit(o, o.put(plumbing.CommitObject, "tree "+tree.String()+"\n\nsubject"))
	if err != nil {
		o.t.Fatal(err)
	}
	dir = o.t.TempDir()
	notes, err = checkout(commit, filepath.Join(dir, "repository"), limits{files: 100, bytes: 1000})
	return dir, notes, err
}

func TestCheckout(t *testing.T) {
	o := objects{memory.NewStorage(), t}
	dir, notes, err := o.checkout(o.dir("bin", o.file(filemode.Executable, "run", "text")), o.file(filemode.Symlink, "link", "bin/run"),
		o.file(filemode.Regular, "movie", lfsPointer+"v1\n"), entry(filemode.Submodule, "vendor", plumbing.Hash{1}))
	if err != nil || len(notes) != 2 {
		t.Fatalf("got %q, %v", notes, err)
	}
	if info, err := os.Stat(dir + "/repository/link"); err != nil || info.Size() != 4 || info.Mode()&0o100 == 0 {
		t.Errorf("got %v, %v", info, err)
	}
}

func TestCheckoutStaysInItsDirectory(t *testing.T) {
	o := objects{memory.NewStorage(), t}
	file := o.file(filemode.Regular, "escaped", "text")
	for name, entries := range map[string][]string{
		"a directory named ..":   {o.dir("..", file)},
		"a name with a slash":    {o.file(filemode.Regular, "../escaped", "text")},
		"a link and a directory": {o.file(filemode.Symlink, "a", ".."), o.dir("a", file)},
		"a link and a file":      {o.file(filemode.Symlink, "a", "../escaped"), o.file(filemode.Regular, "a", "text")},
	} {
		dir, _, err := o.checkout(entries...)
		if beside, _ := os.ReadDir(dir); err == nil || len(beside) != 1 {
			t.Errorf("%s: got %v, %v", name, beside, err)
		}
	}
}

func TestCheckoutEndsAtItsLimits(t *testing.T) {
	o := objects{memory.NewStorage(), t}
	bomb := []string{o.file(filemode.Regular, "empty", "")}
	for range 40 {
		bomb = []string{o.dir("a", bomb...), o.dir("b", bomb...)}
	}
	large := strings.Repeat("x", 600)
	for _, entries := range [][]string{bomb, {o.file(filemode.Regular, "a", large), o.file(filemode.Regular, "b", large)}} {
		if _, _, err := o.checkout(entries...); !errors.Is(err, errTooLarge) {
			t.Errorf("got %v", err)
		}
	}
}

func TestCheckoutVerifiesContent(t *testing.T) {
	for _, mode := range []filemode.FileMode{filemode.Regular, filemode.Executable, filemode.Symlink} {
		for _, damaged := range []string{"texT", "tex", "text2", ""} {
			o := objects{memory.NewStorage(), t}
			committed := o.put(plumbing.BlobObject, "text")
			o.Objects[committed] = o.Objects[o.put(plumbing.BlobObject, damaged)]
			_, _, err := o.checkout(o.dir("lib", entry(mode, "app.js", committed)))
			isEmptyLink := mode == filemode.Symlink && damaged == "" // the kernel refuses that first
			if err == nil || !strings.Contains(err.Error(), `"lib/app.js"`) || !isEmptyLink && !errors.Is(err, errWrongContent) {
				t.Errorf("mode %s, content %q: got %v", mode, damaged, err)
			}
		}
	}
}
