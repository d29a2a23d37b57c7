// Package nsthread runs functions on threads that may enter another network namespace.
//
// It has no state. The function enters the namespace itself, and this package takes the thread back.
package nsthread

import (
	"errors"
	"runtime"

	"github.com/vishvananda/netns"
)

// Run runs f on a thread whose network namespace f may change. The thread returns to its old
// one before it is used for anything else.
func Run(f func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		old, err := netns.Get()
		if err != nil {
			runtime.UnlockOSThread()
			done <- err
			return
		}
		defer old.Close() //nolint:errcheck // a read-only descriptor
		err = f()
		if back := netns.Set(old); back != nil {
			done <- errors.Join(err, back) // the thread stays locked and dies with this goroutine
			return
		}
		runtime.UnlockOSThread()
		done <- err
	}()
	return <-done
}
