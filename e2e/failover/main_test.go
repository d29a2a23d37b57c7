// Package failover tests the examples that survive the loss of a node: examples/postgres-ha and examples/keepalived.
package failover

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
