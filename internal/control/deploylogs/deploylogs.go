// Package deploylogs stores the logs of deployments on a manager's disk. They never enter the raft log. Each is encrypted
// with the key in its summary, and stays on the manager that was the leader; a later leader reads it through a tunnel.
//
// A Store owns its directory, and is safe for concurrent use. What a log keeps is left to core/release/deployments.
package deploylogs

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// Handler is the name of the tunnels through which managers read each other's logs.
const Handler = "deployment-logs"

// maxFileBytes bounds a file that another manager sends.
const maxFileBytes = 2*deployments.LogPartBytes + 1<<10

// ErrGone is the error for a log that its manager does not have.
var ErrGone = errors.New("the log is gone")

// Store has the logs of one manager. A nil Store keeps none.
type Store struct {
	// NodeID is that of the manager, and Dir the directory of its logs.
	NodeID, Dir string
	// Reach opens a tunnel to another manager.
	Reach func(ctx context.Context, nodeID, handler string) (net.Conn, error)

	mu       sync.Mutex           // also held while a file changes
	appended map[string]time.Time // by file name
}

// fileName returns the name of a deployment's log. Clients choose IDs, which are unique only within a stack.
func fileName(d *skepv1.DeploymentSummary) string {
	sum := sha256.Sum256([]byte(strings.ToLower(d.GetStack()) + "/" + d.GetId()))
	return hex.EncodeToString(sum[:])
}

// Claim notes in a summary that this manager has its log, or why it cannot be written.
func (s *Store) Claim(d *skepv1.DeploymentSummary, failure error) {
	if s == nil {
		return
	}
	if d.GetLogNodeId() != s.NodeID {
		d.LogNodeId, d.LogError = s.NodeID, ""
	}
	if failure != nil {
		d.LogError = "the disk of the leader has failed"
		if errno, ok := errors.AsType[syscall.Errno](failure); ok {
			d.LogError += ": " + errno.Error()
		}
	}
}

// LastAppend returns when Append was last called for a deployment, or zero.
func (s *Store) LastAppend(stack, id string) time.Time {
	if s == nil {
		return time.Time{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.appended[fileName(&skepv1.DeploymentSummary{Stack: stack, Id: id})]
}

// Append adds the output of a deployment's attempt at an offset, and returns the size of that attempt's log.
func (s *Store) Append(d *skepv1.DeploymentSummary, offset uint64, data []byte) (size uint64, _ error) {
	if s == nil {
		return offset + uint64(len(data)), nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.appended == nil {
		s.appended = map[string]time.Time{}
	}
	s.appended[fileName(d)] = time.Now()
	path := filepath.Join(s.Dir, fileName(d))
	sealed, _ := os.ReadFile(path) // the client sends again what cannot be read
	log, err := open(d, sealed)
	if err != nil || log.GetAttempt() != d.GetAttempt() {
		log = &skepv1.DeploymentLogFile{Attempt: d.GetAttempt()}
	} else if len(data) == 0 {
		return log.GetSize(), nil
	}
	deployments.AppendLog(log, offset, data)
	sealed, err = seal(d, log)
	if err != nil {
		return 0, err
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return 0, err
	}
	if err := atomicfile.WriteNoSync(path, sealed, 0o600); err != nil {
		return 0, err
	}
	return log.GetSize(), nil
}

// Read returns the log of a deployment, from the manager that its summary names.
func (s *Store) Read(ctx context.Context, d *skepv1.DeploymentSummary) (*skepv1.DeploymentLogFile, error) {
	var sealed []byte
	var err error
	switch {
	case s == nil:
	case d.GetLogNodeId() == s.NodeID:
		sealed, err = readFile(s.Dir, fileName(d))
	default:
		sealed, err = s.fetch(ctx, d)
	}
	if err != nil {
		return nil, err
	}
	log, err := open(d, sealed)
	if err != nil { // it was deleted, or damaged by a power loss
		return nil, ErrGone
	}
	return log, nil
}

// readFile returns nothing for a file that does not exist.
func readFile(dir, name string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return data, err
}

func (s *Store) fetch(ctx context.Context, d *skepv1.DeploymentSummary) ([]byte, error) {
	conn, err := s.Reach(ctx, d.GetLogNodeId(), Handler)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the file has been read
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := io.WriteString(conn, fileName(d)); err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(conn, maxFileBytes))
}

// Serve answers one request of another manager with an encrypted file of a directory.
func Serve(dir string, conn io.ReadWriter) error {
	name := make([]byte, 2*sha256.Size)
	if _, err := io.ReadFull(conn, name); err != nil {
		return fmt.Errorf("read the name of a deployment's log: %w", err)
	}
	if _, err := hex.DecodeString(string(name)); err != nil {
		return fmt.Errorf("read the name of a deployment's log: %w", err)
	}
	sealed, err := readFile(dir, string(name))
	if err == nil && len(sealed) > 0 {
		_, err = conn.Write(sealed)
	}
	return err
}

func cipherOf(d *skepv1.DeploymentSummary) (cipher.AEAD, error) {
	block, err := aes.NewCipher(d.GetLogKey())
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func seal(d *skepv1.DeploymentSummary, log *skepv1.DeploymentLogFile) ([]byte, error) {
	aead, err := cipherOf(d)
	if err != nil {
		return nil, err
	}
	plain, err := proto.Marshal(log)
	return aead.Seal(nil, nil, plain, nil), err //nolint:gosec // this cipher generates its nonces
}

func open(d *skepv1.DeploymentSummary, sealed []byte) (*skepv1.DeploymentLogFile, error) {
	aead, err := cipherOf(d)
	if err != nil {
		return nil, err
	}
	plain, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return nil, err
	}
	log := new(skepv1.DeploymentLogFile)
	return log, proto.Unmarshal(plain, log)
}
