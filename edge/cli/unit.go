package cli

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/packaging/systemd"
)

const (
	unitDir = "/etc/systemd/system"
	// packagedUnit is the unit that packages install.
	packagedUnit = "skep"
)

// packagedDirs is where packages install units.
func packagedDirs() []string { return []string{"/usr/lib/systemd/system", "/lib/systemd/system"} }

// systemdRuns reports whether systemd is the machine's init.
func systemdRuns() bool {
	info, err := os.Stat("/run/systemd/system")
	return err == nil && info.IsDir()
}

func systemctl(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

func unitPath(unit string) string { return filepath.Join(unitDir, unit+".service") }

// dropInPath is the file with which `skep up` changes the unit of a package.
func dropInPath(unit string) string { return filepath.Join(unitDir, unit+".service.d", "skep-up.conf") }

// needrestartPath is the file with which `skep up` exempts a unit's containers from needrestart. Packages have their own.
func needrestartPath(unit string) string {
	return filepath.Join("/etc/needrestart/conf.d", "skep-up-"+unit+".conf")
}

// packaged reports whether a package has installed the unit.
func packaged(unit string) bool {
	return slices.ContainsFunc(packagedDirs(), func(dir string) bool { return exists(filepath.Join(dir, unit+".service")) })
}

// unitFiles returns the files that make systemd start a node as wanted.
func (a *app) unitFiles(want installed) map[string]string {
	c := systemd.Command{Executable: a.Executable, Args: want.Args, DataRoot: want.DataRoot}
	switch {
	case !packaged(want.Unit):
		return map[string]string{
			unitPath(want.Unit):                     systemd.Daemon(want.Unit, c),
			unitPath(systemd.Containers(want.Unit)): systemd.ContainersOf(want.Unit, c),
			needrestartPath(want.Unit):              systemd.Needrestart(want.Unit),
		}
	case len(want.Args) > 1: // flags
		return map[string]string{dropInPath(want.Unit): systemd.DropIn(c)}
	}
	return nil
}

func (a *app) startUnit(ctx context.Context, want installed) error {
	if strings.ContainsAny(want.Unit, "/ '") || want.Unit == "" {
		return fmt.Errorf("%q is not the name of a systemd unit", want.Unit)
	}
	for path, text := range a.unitFiles(want) {
		if err := writeUnitFile(path, text); err != nil {
			return err
		}
	}
	if err := systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	if err := systemctl(ctx, "enable", "--now", want.Unit); err != nil {
		return hint(err, "look with: journalctl -u "+want.Unit)
	}
	err := a.awaitPing(ctx, want, func() bool { return systemctl(ctx, "is-failed", "--quiet", want.Unit) != nil })
	if err != nil {
		return hint(err, "look with: journalctl -u "+want.Unit)
	}
	return nil
}

func writeUnitFile(path, text string) error {
	err := os.MkdirAll(filepath.Dir(path), 0o755)
	if err == nil {
		_, err = writeFile(path, 0o644, false, strings.NewReader(text))
	}
	if err != nil {
		return fmt.Errorf("make systemd unit: %w", err)
	}
	return nil
}

// exemptFromNeedrestart adds the needrestart configuration to a unit that an older version of `skep up` installed.
func exemptFromNeedrestart(unit string) error {
	if packaged(unit) || !exists(unitPath(unit)) || exists(needrestartPath(unit)) {
		return nil
	}
	return writeUnitFile(needrestartPath(unit), systemd.Needrestart(unit))
}

// unitRuns reports whether a unit's daemon runs, or what the daemon has left running.
func unitRuns(ctx context.Context, unit string) bool {
	return systemctl(ctx, "is-active", "--quiet", unit) == nil || systemctl(ctx, "is-active", "--quiet", systemd.Containers(unit)) == nil
}

// stopUnit ends the unit's daemon with its tasks and removes the files of `skep up`.
func stopUnit(ctx context.Context, unit string) error {
	if !exists(unitPath(unit)) && !packaged(unit) {
		return nil
	}
	// The daemon stops its tasks and ends; a daemon that is not running needs no signal.
	if systemctl(ctx, "is-active", "--quiet", unit) == nil {
		if err := systemctl(ctx, "kill", "--kill-who=main", "--signal=SIGUSR1", unit); err != nil {
			return err
		}
		if err := awaitInactive(ctx, unit); err != nil {
			return err
		}
	}
	if err := systemctl(ctx, "disable", "--now", unit); err != nil {
		return err
	}
	containers := systemd.Containers(unit)
	if systemctl(ctx, "is-active", "--quiet", containers) == nil {
		if err := systemctl(ctx, "stop", containers); err != nil {
			return err
		}
	}
	for _, path := range []string{unitPath(unit), unitPath(containers), dropInPath(unit), needrestartPath(unit)} {
		if err := removeFile(path); err != nil {
			return err
		}
	}
	_ = os.Remove(filepath.Dir(dropInPath(unit))) // stays while it has files of others
	return systemctl(ctx, "daemon-reload")
}
