package containerd

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// layers is a container's root file system, read from its layers without mounting them: the
// directories that make it up, topmost first.
type layers []string

// errBelow means that a layer has no entry for a file, so the lookup continues in the layer below.
var errBelow = errors.New("not in this layer")

// Open implements [fs.FS]. It opens a regular file in the topmost layer that has it, and nothing that
// was deleted there or that leads out of its layer.
func (l layers) Open(name string) (fs.File, error) {
	for _, dir := range l {
		if f, err := openInLayer(dir, name); !errors.Is(err, errBelow) {
			return f, err
		}
	}
	return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}

func openInLayer(dir, name string) (fs.File, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, errBelow
	}
	defer func() { _ = root.Close() }() // only read from
	deleted := &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	info, err := root.Lstat(name)
	if err != nil {
		// Had the directory above been replaced whole, layers below would not count.
		if up, err := root.Lstat(filepath.Dir(name)); err == nil && up.Mode()&os.ModeCharDevice != 0 {
			return nil, deleted
		}
		return nil, errBelow
	}
	if info.Mode()&os.ModeCharDevice != 0 { // a whiteout
		return nil, deleted
	}
	info, err = root.Stat(name)
	if err != nil || !info.Mode().IsRegular() { // opening a pipe waits for a writer
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	return root.Open(name)
}
