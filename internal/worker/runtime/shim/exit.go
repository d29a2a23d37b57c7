package shim

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// Exit is how a container's main process ended.
type Exit struct {
	PID  int // distinguishes one run from another; zero if unknown
	Code uint32
	At   time.Time
}

// WriteExit replaces the file at path. It does not sync: a power failure ends all of the host's
// containers anyway.
func WriteExit(path string, e Exit) error {
	b, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("encode exit status: %w", err)
	}
	if err := atomicfile.WriteNoSync(path, b, 0o600); err != nil {
		return fmt.Errorf("write exit status: %w", err)
	}
	return nil
}

// ReadExit reads what WriteExit wrote.
func ReadExit(path string) (Exit, error) {
	var e Exit
	b, err := os.ReadFile(path)
	if err != nil {
		return e, fmt.Errorf("read exit status: %w", err)
	}
	if err := json.Unmarshal(b, &e); err != nil {
		return e, fmt.Errorf("read exit status: %w", err)
	}
	return e, nil
}
