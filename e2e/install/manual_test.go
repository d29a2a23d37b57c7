package install

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// TestManual installs the Debian package in a sandbox, and runs the commands of the quick start and the tutorial: the
// blocks marked sh, in order.
func TestManual(t *testing.T) {
	needPackageTools(t)
	t.Parallel()
	dir := t.TempDir()
	// The sandbox has no network, so the tutorial's images have to be in the cache.
	shell(t, []string{"SOURCE_DATE_EPOCH=1766500000"}, `tools/shop-images.sh; packaging/package.sh "$2" bin "$1" deb`, dir, runtime.GOARCH)
	for page, wants := range map[string][]string{
		"first-steps.md": {"Hello from task hello_web.1.", "5/5", "Nothing is wrong.", "host-mode port already in use on 1 node"},
		"tutorial.md":    {`{"order": 1, "release": "1"}`, "Nothing is wrong.", "POST shop.localhost/orders"},
	} {
		t.Run(page, func(t *testing.T) {
			script := filepath.Join(dir, page+".sh")
			if err := os.WriteFile(script, []byte(commandsOf(t, page)), 0o600); err != nil {
				t.Fatal(err)
			}
			out := shell(t, []string{"DOCKER_HOST=", "DOCKER_CONTEXT=", "SKEP_HOST="}, `packaging/fresh.sh bash -euc '
				dpkg --install "$1"/*.deb
				echo "cgroup-parent: /skep-manual" >/etc/skep/skep.yaml # the sandbox shares the cgroups of the host
				trap "skep down --keep-data=false" EXIT
				bash -euxo pipefail "$2"' bash "$@"`, dir, script)
			for _, want := range wants {
				if !strings.Contains(out, want) {
					t.Errorf("the page shows %q, but its commands print:\n%s", want, out)
				}
			}
		})
	}
}

// commandsOf returns the blocks marked sh of a page in docs/use.
func commandsOf(t *testing.T, page string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/use/" + page)
	if err != nil {
		t.Fatal(err)
	}
	var commands strings.Builder
	for _, block := range regexp.MustCompile("(?ms)^```sh\n(.*?)^```$").FindAllSubmatch(text, -1) {
		commands.Write(block[1])
	}
	return commands.String()
}
