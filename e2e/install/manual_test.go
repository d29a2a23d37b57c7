package install

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestShopTutorial installs the Debian package in a sandbox, and runs the commands of the README of examples/shop.
func TestShopTutorial(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPackageTools(t)
	t.Parallel()
	dir := t.TempDir()
	// The sandbox has no network, so the images have to be in the cache.
	shell(t, []string{"SOURCE_DATE_EPOCH=1766500000"}, `tools/shop-images.sh; tools/test-package.sh "$2" bin "$1" deb`, dir, runtime.GOARCH)
	script := filepath.Join(dir, "tutorial.sh")
	if err := os.WriteFile(script, []byte(scriptOf(t, readFile(t, "../../examples/shop/README.md"), new(string))), 0o600); err != nil {
		t.Fatal(err)
	}
	out := shell(t, []string{"DOCKER_HOST=", "DOCKER_CONTEXT=", "SKEP_HOST="}, `packaging/fresh.sh bash -euc '
		dpkg --install "$1"/*.deb
		echo "cgroup-parent: /skep-manual" >/etc/skep/skep.yaml # the sandbox shares the cgroups of the host
		trap "skep down --keep-data=false --yes" EXIT
		skep up
		images=$(tools/shop-images.sh)
		skep load "$images/images.tar"
		cd examples/shop
		cat "$images/images.env" >>.env
		bash -euo pipefail "$2"' bash "$@"`, dir, script)
	for _, want := range []string{`{"order": 1, "release": "1"}`, "Nothing is wrong.", "POST shop.localhost/orders"} {
		if !strings.Contains(out, want) {
			t.Errorf("the page shows %q, but its commands print:\n%s", want, out)
		}
	}
}
