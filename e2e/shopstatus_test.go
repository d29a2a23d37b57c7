package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// statusProblems returns the verdict of `skep status` on a node: what it names as wrong. An error means that it
// gave no verdict.
func statusProblems(t *testing.T, socket string) ([]string, error) {
	t.Helper()
	out, err := try(t, 20*time.Second, skepBinary(t), "-H", "unix://"+socket, "--json", "status")
	var status struct {
		Problems []string `json:"problems"`
	}
	// The verdict counts whatever the exit code is.
	if json.NewDecoder(strings.NewReader(out)).Decode(&status) != nil || status.Problems == nil {
		return nil, fmt.Errorf("skep status gave no verdict: %q %s", out, errText(err))
	}
	return status.Problems, nil
}

// trySkepOn runs the CLI against a node's own socket.
func (s *swarm) trySkepOn(t *testing.T, timeout time.Duration, node string, args ...string) (string, error) {
	t.Helper()
	return try(t, timeout, skepBinary(t), append([]string{"-H", "unix://" + s.node(t, node).Socket}, args...)...)
}
