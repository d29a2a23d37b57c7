// Package upgrade tests upgrades from earlier releases, which it builds from the git history, and moving a data root.
package upgrade

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
