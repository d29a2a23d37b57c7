// Package storage tests volumes that move and are backed up, Docker's plugins, and cluster volumes.
package storage

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
