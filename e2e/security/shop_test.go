package security

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// copyShop enables HTTPS, loads the images of examples/shop on a manager, and returns the compose file of a copy that uses
// them. The copy also publishes the application at port 8080.
func copyShop(t *testing.T, s *harness.Swarm, node string) string {
	t.Helper()
	built, err := harness.Try(t, 15*time.Minute, "../../tools/shop-images.sh")
	if err != nil {
		t.Fatalf("build the images: %v", err)
	}
	built = strings.TrimSpace(built)
	dir := t.TempDir()
	harness.Run(t, "cp", "-r", "../../examples/shop/.", dir)
	harness.Run(t, "cp", filepath.Join(built, "images.env"), filepath.Join(dir, ".env"))
	harness.Run(t, "sed", "-i", `s/^  web:$/&\n    ports: ["8080:8000"]/`, filepath.Join(dir, "compose.yaml"))
	s.EnableHTTPS(t, node)
	s.Docker(t, node, "load", "-i", filepath.Join(built, "images.tar"))
	return filepath.Join(dir, "compose.yaml")
}
