package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/e2e/harness"
)

// needPackageTools skips a test where packages cannot be made or installed.
func needPackageTools(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root to create a sandbox")
	}
	for _, tool := range []string{"dpkg-deb", "apt-ftparchive", "gpg", "unshare"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip("needs Debian's tools for packages: ", err)
		}
	}
	if _, err := os.Stat("../../bin/nfpm"); err != nil {
		t.Skip("needs bin/nfpm: run `make bin/nfpm`")
	}
}

// shell runs a script in the root of the source and returns what it prints.
func shell(t *testing.T, env []string, script string, args ...string) string {
	t.Helper()
	c := exec.CommandContext(t.Context(), "/bin/bash", append([]string{"-euo", "pipefail", "-c", script, "bash"}, args...)...)
	c.Dir = "../.."
	c.Env = append(os.Environ(), env...)
	out, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return string(out)
}

// TestPackage installs, uses, upgrades, removes and purges the Debian package in a sandbox, from a signed repository.
func TestPackage(t *testing.T) {
	needPackageTools(t)
	t.Parallel()
	dir := t.TempDir()
	env := []string{"SOURCE_DATE_EPOCH=1766500000", "GNUPGHOME=" + filepath.Join(dir, "gpg")}
	shell(t, env, `
		tools/test-package.sh "$2" bin "$1/old" deb
		mkdir -m 700 "$GNUPGHOME"
		gpg --batch --quiet --passphrase '' --quick-generate-key packages@skep.example
		dpkg-deb -R "$1"/old/*.deb "$1/tree"
		sed -i 's/^Version: .*/&+next/' "$1/tree/DEBIAN/control"
		mkdir "$1/new"
		dpkg-deb -Znone -b "$1/tree" "$1/new/skep_next_$2.deb"
		for version in old new; do
			packaging/repository.sh "$1/$version" "$1/$version/repository" packages@skep.example http://127.0.0.1:8000
		done
		gpgconf --kill all`, dir, runtime.GOARCH)
	t.Run("content", func(t *testing.T) { checkPackage(t, dir) })
	t.Run("life", func(t *testing.T) {
		t.Log(shell(t, nil, `packaging/fresh.sh packaging/cycle.sh apt "$1/old/repository" "$1/new/repository" bin`, dir))
	})
}

// TestRPM does the same with the package for Fedora and RHEL, using Debian's dnf. The RPM database is empty, so a stub
// package provides the dependencies.
func TestRPM(t *testing.T) {
	needPackageTools(t)
	harness.SkipUnlessFull(t)
	for _, tool := range []string{"dnf", "rpmsign", "createrepo_c", "runc"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip("needs make deps-full-install: ", err)
		}
	}
	t.Parallel()
	dir := t.TempDir()
	env := []string{"SOURCE_DATE_EPOCH=1766500000", "GNUPGHOME=" + filepath.Join(dir, "gpg")}
	t.Log(shell(t, env, `
		mkdir -m 700 "$GNUPGHOME"
		gpg --batch --quiet --passphrase '' --quick-generate-key packages@skep.example
		RELEASE=1 tools/test-package.sh "$2" bin "$1/old" rpm
		RELEASE=2 tools/test-package.sh "$2" bin "$1/new" rpm
		for version in old new; do
			packaging/repository.sh "$1/$version" "$1/$version/repository" packages@skep.example http://127.0.0.1:8000
		done
		gpgconf --kill all
		printf '%s\n' 'name: shadow-utils' 'version: "4"' 'arch: all' 'maintainer: nobody' 'description: none' >"$1/needs.yaml"
		bin/nfpm package --config "$1/needs.yaml" --packager rpm --target "$1/needs.rpm"
		packaging/fresh.sh bash -euc '
			dnf --assumeyes install "$1/needs.rpm" >/tmp/needs.log 2>&1 || { cat /tmp/needs.log; exit 1; }
			packaging/cycle.sh dnf "$1/old/repository" "$1/new/repository" bin' bash "$1"`, dir, runtime.GOARCH))
}

// checkPackage lints the files of a package, which are unpacked in dir/tree.
func checkPackage(t *testing.T, dir string) {
	for line := range strings.SplitSeq(strings.TrimSpace(shell(t, nil, `dpkg-deb -c "$1"/old/*.deb`, dir)), "\n") {
		f := strings.Fields(line)
		mode, owner, path := f[0], f[1], f[5]
		program := strings.HasPrefix(path, "./usr/bin/") || strings.HasPrefix(path, "./usr/lib/skep/")
		want := "-rw-r--r--"
		if strings.HasSuffix(path, "/") {
			want = "drwxr-xr-x"
		} else if program {
			want = "-rwxr-xr-x"
		}
		if mode != want || owner != "root/root" || f[3] != "2025-12-23" {
			t.Errorf("%s, want %s of root with the date of the commit", line, want)
		}
	}
	shell(t, nil, `
		cd "$1/tree"
		for script in DEBIAN/{postinst,prerm,postrm}; do sh -n "$script"; done
		test "$(sort DEBIAN/conffiles | xargs)" = "/etc/needrestart/conf.d/skep.conf /etc/skep/skep.yaml"
		bash -n usr/share/bash-completion/completions/skep
		test -s usr/share/zsh/vendor-completions/_skep
		test -s usr/share/fish/vendor_completions.d/skep.fish
		test -s usr/share/man/man1/skep-deploy.1.gz
		grep -q '^github.com/containerd/containerd/v2@' usr/share/doc/skep/copyright
		test -x usr/lib/skep/runc
		if grep -E '^Depends:.*(crun|runc)' DEBIAN/control; then exit 1; fi
		for program in usr/bin/skep usr/lib/skep/*; do
			if [ "$program" = usr/lib/skep/runc ]; then continue; fi # this host's
			if ldd "$program" >/dev/null 2>&1; then echo "$program needs libraries of the machine"; exit 1; fi
		done`, dir)
}

// TestReproduciblePackages builds the packages for this architecture in two clones and checks that they are identical.
func TestReproduciblePackages(t *testing.T) {
	needPackageTools(t)
	harness.SkipUnlessFull(t)
	t.Parallel()
	build := func(name, how string) string {
		return shell(t, nil, `
			git clone -q . "$1"
			mkdir "$1/bin"
			cp bin/nfpm bin/cyclonedx-gomod "$1/bin/"
			cd "$1"
			`+how+`
			make packages ARCH="$2" >log 2>&1 || { cat log; exit 1; }
			cat dist/SHA256SUMS`, filepath.Join(t.TempDir(), name), runtime.GOARCH)
	}
	one := build("one", "export TZ=Asia/Tokyo; umask 077")
	other := build("a longer name", "export TZ=America/Lima")
	if diff := cmp.Diff(one, other); diff != "" {
		t.Errorf("the packages differ (-one +other):\n%s", diff)
	}
}
