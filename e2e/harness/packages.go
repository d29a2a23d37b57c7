package harness

import (
	"path/filepath"
	"runtime"
	"testing"
)

// MakeRelease returns the directory of a release with the Debian package.
func MakeRelease(t *testing.T) string {
	t.Helper()
	release := t.TempDir()
	Shell{"DIR=" + release, "ARCH=" + runtime.GOARCH, "SOURCE_DATE_EPOCH=1766500000"}.Run(t,
		`cd "$SOURCE"; tools/test-package.sh $ARCH bin "$DIR" deb; packaging/release.sh bin "$DIR" linux-$ARCH`)
	return release
}

// PreviousPackage returns a copy of a release's package that has the version, the programs and the scripts of the
// previous release.
func PreviousPackage(t *testing.T, release string) string {
	t.Helper()
	dir := t.TempDir()
	programs := filepath.Dir(ProgramAt(t, PreviousRelease))
	Shell{"RELEASE=" + release, "DIR=" + dir, "OLD=" + programs, "COMMIT=" + PreviousRelease, "VERSION=" + PreviousVersion}.Run(t, `
		cd "$DIR"; dpkg-deb --raw-extract "$RELEASE"/*.deb tree; rm tree/DEBIAN/md5sums
		cp "$OLD/skep" tree/usr/bin/; cp "$OLD"/skep-* "$OLD"/containerd-shim-* tree/usr/lib/skep/
		git -C "$SOURCE" show $COMMIT:packaging/scripts/preremove.sh >tree/DEBIAN/prerm
		git -C "$SOURCE" show $COMMIT:packaging/scripts/postremove.sh >tree/DEBIAN/postrm
		sed -i "s/^Version: .*/Version: $VERSION/" tree/DEBIAN/control; dpkg-deb -Znone --build tree old.deb`)
	return filepath.Join(dir, "old.deb")
}
