// Package https tests the built-in router: its routes, its certificates, and releases and failures under load. No test
// contacts a public authority or resolves an outside name.
package https

import (
	"os"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
