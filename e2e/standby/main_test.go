// Package standby tests standby copies with real databases, under failures and beside other operations.
package standby

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
