// Package growth measures each feature at a usual size and at ten times that, through skep, docker, git and the web UI.
package growth

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
