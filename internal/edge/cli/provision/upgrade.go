package provision

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/sshconn"
)

// upgradeLock is held on a server while a step of an upgrade runs, which may outlive the client.
const upgradeLock = "/run/skep-upgrade.lock"

// packageVersion matches the start of a package's name. A .deb and an .rpm write ~dev.
var packageVersion = regexp.MustCompile(`^skep[_-](\d+\.\d+\.\d+)(?:[-~](dev))?[-_.]`)

// Offered returns the version that a release would install on the host. It fails if that would not replace the version
// that is running. It runs nothing of the release, because the user has not agreed yet.
func (h Host) Offered(ctx context.Context, from, running string) (string, error) {
	name, err := h.listedPackage(ctx, from)
	if err != nil {
		return "", fmt.Errorf("read %s, which must be the URL or the directory of a release: %w", from, err)
	}
	m := packageVersion.FindStringSubmatch(name)
	if m == nil {
		return "", fmt.Errorf("the name of the package %q in %s has no version: use an unchanged release", name, from)
	}
	version := m[1]
	if m[2] != "" {
		version += "-dev"
	}
	if version == running {
		return version, nil
	}
	return version, h.checkReplaces(ctx, name)
}

// findPackage prints the line of SHA256SUMS with the package that install.sh would choose.
const findPackage = `v='[0-9][0-9.-]*([-~]dev[0-9-]*)?'; ` +
	`case $(uname -m) in aarch64 | arm64) arch=arm64 machine=aarch64 ;; *) arch=amd64 machine=x86_64 ;; esac; ` +
	`listed() { tr -d '\r' <SHA256SUMS | grep -E "^[0-9a-f]{64} [ *]$1\$" | tail -n 1 | grep .; }; ` +
	`{ command -v apt-get >/dev/null && listed "skep_${v}_$arch\.deb"; } || ` +
	`{ command -v dnf >/dev/null && listed "skep-$v\.$machine\.rpm"; } || ` +
	`listed "skep-$v-linux-$arch\.tar\.gz" || { echo "the release has no package for this distribution on $arch"; false; }`

// listedPackage returns the name of the package for the host, from the release's list of files.
func (h Host) listedPackage(ctx context.Context, from string) (string, error) {
	if err := h.transferScript(ctx, from); err != nil {
		return "", err
	}
	line, err := h.must(ctx, "sh -c "+printable.Command(findPackage))
	return line[strings.LastIndexAny(line, " *")+1:], err
}

// checkReplaces fails if a package would be installed beside the host's skep, as a .deb is beside one from the archive.
func (h Host) checkReplaces(ctx context.Context, name string) error {
	target := "/usr/bin/skep"
	if strings.HasSuffix(name, ".tar.gz") {
		target = "/usr/local/bin/skep"
	}
	other, err := h.query(ctx, `path=$(command -v skep) && ! [ "$path" -ef `+target+` ] && echo "$path"`)
	if err != nil || other == "" {
		return err
	}
	return fmt.Errorf("it has Skep in %s, which %s would not replace, so nothing was changed: "+
		"leave the server out, and upgrade it in the way that it was installed", other, name)
}

// AwaitUpgrade waits for the step that an interrupted upgrade has left running on the host.
func (h Host) AwaitUpgrade(ctx context.Context) error {
	err := h.Shell.Run(ctx, fmt.Sprintf("[ ! -e %s ] || flock -n %[1]s true || "+
		`{ echo "waiting for an earlier upgrade of $(hostname) to end"; flock -w 600 %[1]s true; }`, upgradeLock), h.Out)
	if errors.Is(err, sshconn.ErrFailed) {
		return errors.New("an earlier upgrade still runs there: end the process that holds " + upgradeLock)
	}
	return err
}

// Upgrade installs a version that Stage has prepared, and restarts the daemon unless the package has done so. Only
// the daemon can tell whether that has worked. unlockKey may be empty.
func (h Host) Upgrade(ctx context.Context, version, unlockKey string) error {
	if err := h.uninterrupted(ctx, installCommand(version), unlockKey); err != nil {
		return err
	}
	d, err := h.Daemon(ctx)
	if err != nil || d.Version == "" || d.Version == version {
		return err
	}
	return h.uninterrupted(ctx, "cd / && skep restart", unlockKey)
}

// uninterrupted runs a command that restarts the daemon, to its end even if the client disconnects. It unlocks the daemon
// meanwhile: under systemd the restart waits for that, and the managers would replace the node's tasks.
func (h Host) uninterrupted(ctx context.Context, command, unlockKey string) error {
	line := fmt.Sprintf("flock -o %s sh -c %s >log 2>&1; code=$?; ", upgradeLock, printable.Command(command))
	if unlockKey != "" {
		unlock := unlockCommand(unlockKey) + " >/dev/null 2>&1"
		line = fmt.Sprintf(": >busy; { while [ -e busy ]; do sleep 1; %s; done; } & %s rm busy; wait; ", unlock, line)
	}
	_, err := h.must(ctx, line+"tail -n 20 log; exit $code")
	return err
}

// Unlock unlocks the host's manager.
func (h Host) Unlock(ctx context.Context, key string) error {
	_, err := h.must(ctx, unlockCommand(key))
	return err
}

func unlockCommand(key string) string {
	return "echo " + printable.Command(key) + " | timeout 60 skep unlock"
}
