//go:build !linux

package compose

import "os"

// privateFile creates a file that only the user can read, for content that may contain passwords.
func privateFile() (*os.File, error) { return os.CreateTemp("", "skep-compose-") }

func pathOf(f *os.File) string { return f.Name() }

func discard(f *os.File) {
	_ = f.Close() // the system cleans its temporary directory if these fail
	_ = os.Remove(f.Name())
}
