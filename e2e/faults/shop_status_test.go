package faults

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// statusProblems returns the problems that `skep status` reports on a node. An error means that it printed no report.
func statusProblems(t *testing.T, socket string) ([]string, error) {
	t.Helper()
	out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), "-H", "unix://"+socket, "--json", "status")
	var status struct {
		Problems []string `json:"problems"`
	}
	// The report is valid regardless of the exit code.
	if json.NewDecoder(strings.NewReader(out)).Decode(&status) != nil || status.Problems == nil {
		return nil, fmt.Errorf("skep status gave no verdict: %w", harness.Unexpected(out, err))
	}
	return status.Problems, nil
}
