package install

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestInstallScript checks which file install.sh picks on each system, with programs that only print their arguments.
// TestGuide installs real packages with it.
func TestInstallScript(t *testing.T) {
	release := t.TempDir()
	shell(t, nil, `cd "$1"; mkdir tree
		for p in {linux,darwin}-{amd64,arm64}; do echo "$p" >tree/skep; tar -C tree -czf "skep-client-1.2.3-$p.tar.gz" skep; done
		touch skep_1.2.3_{amd64,arm64}.deb skep-1.2.3-1.{x86_64,aarch64}.rpm skep-1.2.3-linux-amd64.{tar.gz,cdx.json}
		sha256sum skep* >SHA256SUMS
		mkdir dev; (cd dev; touch skep_1.3.0~dev_amd64.deb skep-1.3.0~dev-1.x86_64.rpm skep-client-1.3.0-dev-linux-amd64.tar.gz
			sha256sum skep* >SHA256SUMS)
		mkdir damaged empty; cp skep* SHA256SUMS damaged; echo x >>damaged/skep_1.2.3_amd64.deb`, release)
	server := httptest.NewServer(http.FileServer(http.Dir(release)))
	defer server.Close()
	for _, c := range []struct{ name, uname, uid, has, args, want string }{
		{"deb", "Linux x86_64", "0", "apt-get dnf", "URL", "apt-get -qq install -y ./skep_1.2.3_amd64.deb"},
		{"edited configuration", "Linux x86_64", "0", "apt-get", "URL", "--force-confdef -o Dpkg::Options::=--force-confold"},
		{"no restic", "Linux x86_64", "0", "apt-get", "URL", "warning: backups of volumes need restic"},
		{"restic", "Linux x86_64", "0", "apt-get restic", "URL", "--force-confold\ninstalled"},
		{"locked lists", "Linux x86_64", "0", "locked-apt", "URL", "Waiting for another program that uses apt\nupdated\nWaiting"},
		{"locked archives", "Linux x86_64", "0", "locked-apt", "URL", "uses apt\napt-get -qq install -y"},
		{"rpm", "Linux aarch64", "0", "dnf", "URL/", "dnf -q install -y ./skep-1.2.3-1.aarch64.rpm"},
		{"archive", "Linux x86_64", "0", "tar", "URL", "tar -xzf skep-1.2.3-linux-amd64.tar.gz -C /usr/local"},
		{"directory", "Linux aarch64", "0", "apt-get", release, "./skep_1.2.3_arm64.deb"},
		{"macOS", "Darwin arm64", "501", "", "--dir DIR URL", "installed: darwin-arm64"},
		{"client", "Linux x86_64", "1000", "apt-get", "URL --client --dir DIR", "installed: linux-amd64"},
		{"not root", "Linux x86_64", "1000", "apt-get", "URL", "failed: install.sh: installing a node needs root"},
		{"damaged", "Linux x86_64", "0", "apt-get", "URL/damaged", "failed: Downloading skep_1.2.3_amd64.deb\ninstall.sh: the checksum of"},
		{"no release", "Linux x86_64", "0", "apt-get", "URL/empty", "cannot get"},
		{"no package", "Linux aarch64", "0", "", "URL", "has no package for this distribution on arm64"},
		{"version", "Linux aarch64", "0", "dnf", "--version 1.2.3 --which URL", "skep-1.2.3-1.aarch64.rpm\ninstalled"},
		{"development deb", "Linux x86_64", "0", "apt-get", "--version 1.3.0-dev --which URL/dev", "skep_1.3.0~dev_amd64.deb\ninstalled"},
		{"development rpm", "Linux x86_64", "0", "dnf", "--which URL/dev", "skep-1.3.0~dev-1.x86_64.rpm\ninstalled"},
		{"development client", "Linux x86_64", "0", "", "--client --which URL/dev", "skep-client-1.3.0-dev-linux-amd64.tar.gz\ninstalled"},
		{"other version", "Linux x86_64", "0", "apt-get", "--version 1.2.4 URL", "no package of version 1.2.4"},
		{"32-bit system", "Linux aarch64", "0", "apt-get dpkg", "URL", "install its 64-bit edition"},
		{"other CPU", "Linux riscv64", "0", "", "URL", "not on riscv64"},
		{"no location", "Linux x86_64", "0", "", "--client", "failed: Usage:"},
	} {
		t.Run(c.name, func(t *testing.T) {
			path, dir := t.TempDir(), filepath.Join(t.TempDir(), "my bin")
			system, machine, _ := strings.Cut(c.uname, " ")
			shell(t, nil, `cd "$1"
				for p in tr grep tail curl sha256sum mktemp chmod rm cp cat tar gzip mkdir install; do ln -s "$(command -v $p)" .; done
				fake() { rm -f "$1"; printf '#!/bin/sh\n%s\n' "$2" >"$1"; chmod +x "$1"; }
				fake uname "[ \$1 = -s ] && echo $2 || echo $3"; fake id "echo $4"
				for p in $5; do fake "$p" "echo $p \"\$@\""; done
				if [ "$5" = locked-apt ]; then # each command fails twice
					fake sleep :
					fake apt-get 'for try in 1 2; do [ -e $2$try ] || { : >$2$try; echo "E: Could not get lock" >&2; exit 100; }; done
						if [ $2 = update ]; then echo updated >&2; else echo apt-get "$@"; fi'
				fi`, path, system, machine, c.uid, c.has)
			args := []string{"../../packaging/install.sh"}
			for arg := range strings.FieldsSeq(c.args) {
				args = append(args, strings.NewReplacer("URL", server.URL, "DIR", dir).Replace(arg))
			}
			script := exec.CommandContext(t.Context(), "/bin/sh", args...)
			script.Env = []string{"PATH=" + path, "HOME=" + dir}
			out, err := script.CombinedOutput()
			got := string(out)
			if installed, _ := os.ReadFile(filepath.Join(dir, "skep")); err == nil {
				got += "installed: " + string(installed)
			} else {
				got = "failed: " + got
			}
			if !strings.Contains(got, c.want) || err != nil && strings.Contains(got, "apt-get -qq install") {
				t.Errorf("got:\n%s\nwant: %s", got, c.want)
			}
		})
	}
}
