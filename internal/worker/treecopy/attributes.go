package treecopy

import (
	"os"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/safepath"
)

// Attributes returns the owner, the mode, the modification time and the extended attributes of an open file.
func Attributes(f *os.File) (*skepv1.TreeAttributes, error) {
	e := &safepath.Entry{FD: int(f.Fd()), Path: f.Name()}
	if err := unix.Fstat(e.FD, &e.Stat); err != nil {
		return nil, err
	}
	return (&file{Entry: e}).attributes()
}

// SetAttributes gives an open file a result of Attributes.
func SetAttributes(f *os.File, a *skepv1.TreeAttributes) error { return setAttributes(int(f.Fd()), a) }
