// Package hosts tests the installation on imitations of rented and home servers. Their networks have no route out.
package hosts

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
