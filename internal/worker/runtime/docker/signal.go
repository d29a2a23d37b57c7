package docker

import (
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/task/startable"
)

// ParseSignal reads a signal by number or by name, with or without "SIG", in any case.
// An empty string is SIGKILL, Docker's default for kill.
func ParseSignal(s string) (unix.Signal, error) {
	if s == "" {
		return unix.SIGKILL, nil
	}
	n, err := startable.Signal(s)
	return unix.Signal(n), err
}

// Stops reports whether a user who sends sig to a container means to stop it, so that it must not restart.
// That holds for SIGKILL and the container's stop signal; SIGHUP and the like have other meanings.
func Stops(sig unix.Signal, own string) bool {
	if sig == unix.SIGKILL {
		return true
	}
	if own == "" {
		return sig == unix.SIGTERM || sig == unix.SIGINT
	}
	stop, err := ParseSignal(own)
	return err == nil && sig == stop
}
