package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// savedState is the content of docker-state.json: this node's addresses and settings in its swarm.
type savedState struct {
	LocalAddr          string
	RemoteAddr         string
	ListenAddr         string
	AdvertiseAddr      string
	DataPathAddr       string
	DefaultAddressPool []string
	SubnetSize         uint32
	DataPathPort       uint32
	JoinInProgress     bool
	// Origins is nil in files from before Skep 0.7.0. It is excluded from Sum, so that those versions can read the
	// file.
	Origins *origins `json:",omitempty"`
	// Sum is a checksum of the other fields, since a corrupted address can still look valid. Docker omits it,
	// and so may an administrator who edits the file.
	Sum string `json:",omitempty"`
}

const stateFile = "docker-state.json"

// loadState reads the state of a swarm directory; ok is false when there is none.
func loadState(dir string) (s savedState, ok bool, err error) {
	data, err := os.ReadFile(filepath.Join(dir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, false, nil
	}
	if err != nil {
		return s, false, fmt.Errorf("read swarm state: %w", err)
	}
	if err := json.Unmarshal(data, &s); err != nil {
		return s, false, fmt.Errorf("read swarm state %s: %w", filepath.Join(dir, stateFile), err)
	}
	if sum := s.sum(); s.Sum != "" && s.Sum != sum {
		return s, false, fmt.Errorf("read swarm state %s: it was changed, as its sum is %s and not %s", filepath.Join(dir, stateFile), sum, s.Sum)
	}
	return s, true, nil
}

// sum returns the checksum of all fields except Origins and Sum.
func (s savedState) sum() string {
	s.Origins, s.Sum = nil, ""
	data, _ := json.Marshal(s) // there is nothing in it that could fail
	return strconv.FormatUint(uint64(crc32.ChecksumIEEE(data)), 16)
}

func (s savedState) save(dir string) error {
	s.Sum = s.sum()
	data, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("write swarm state: %w", err)
	}
	return atomicfile.Write(filepath.Join(dir, stateFile), data, 0o600)
}
