package releases

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
)

// TestMigrationAloneIsAwaited deploys a migration without the service that waits for it. It fails after its monitor period.
func TestMigrationAloneIsAwaited(t *testing.T) {
	const template = `services:
  migrate: {image: '%s', deploy: {update_config: {monitor: 10ms}}}
  web: {image: 'good:web', depends_on: {migrate: {condition: service_completed_successfully}}}
`
	synctest.Test(t, func(t *testing.T) {
		d, file := startDaemon(startSwarm(t)), filepath.Join(t.TempDir(), "compose.yaml")
		for i, selection := range []string{"--service=migrate", "--except=web"} { // a new service, and an update
			if err := os.WriteFile(file, fmt.Appendf(nil, template, fmt.Sprint(crashes, ":", i)), 0o600); err != nil {
				t.Fatal(err)
			}
			out, err := d.run("deploy", "--name", stack, "--resolve-image", "never", selection, file)
			if err == nil || !strings.Contains(out, "exit") {
				t.Errorf("%s: %v\n%s", selection, err, out)
			}
		}
	})
}
