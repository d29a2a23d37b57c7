// Package git tests deployments from git repositories, behind real git http-backend and sshd, and the variables and builds
// that they need.
package git

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
