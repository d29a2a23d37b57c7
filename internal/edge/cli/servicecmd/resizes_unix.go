//go:build unix

package servicecmd

import (
	"os"
	"os/signal"
	"syscall"
)

// resizes reports when the size of the terminal may have changed, until stop is called.
func resizes() (changes <-chan os.Signal, stop func()) {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGWINCH)
	return c, func() { signal.Stop(c) }
}
