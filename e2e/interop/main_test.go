// Package interop tests mixed swarms of Skep nodes and Docker Engine, and migration between the two.
package interop

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
