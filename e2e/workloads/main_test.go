// Package workloads tests the labels and commands that automate services: schedules, readiness, moves, autoscaling,
// canaries and notifications.
package workloads

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
