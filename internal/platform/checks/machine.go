package checks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Machine returns the checks that apply both before and while a node runs. dataRoot is the node's data directory.
func Machine(s System, dataRoot string) []Check {
	return append(Kernel(s),
		s.layersCheck(dataRoot),
		Check{
			Name: "clock", Probe: func(context.Context) error { return probeClock(time.Now()) }, Fresh: time.Minute,
			Seen:   func() string { return time.Now().Format(time.RFC1123Z) },
			Lost:   "no certificate is valid here, so the node cannot reach other nodes",
			Remedy: run("date -s 'YYYY-MM-DD hh:mm:ss'") + ", then see time-sync",
		},
		Check{
			Name: "time-sync", Probe: func(context.Context) error { return probeTimeSync() },
			Fresh: time.Minute, For: "clock synchronization", Minor: true,
			Lost: "the clock of this machine can drift until its certificates are rejected", Remedy: s.synchronise(),
		},
		Check{
			Name: "ip-forwarding", Probe: func(context.Context) error { return s.probeForwarding() }, Minor: true,
			For:  "the node enables it at startup",
			Lost: "containers lose external connectivity after the next `sysctl --system`", Remedy: "remove that line",
		},
		egressCheck(),
		s.resticCheck(),
		Check{
			Name: "security-module", Probe: func(context.Context) error { return s.probeSecurityModule() },
			Minor: true, Seen: s.describeSecurityModule,
			Lost: "containers run without a profile of their own", Remedy: s.install("apparmor"),
		},
	)
}

// oldestTime precedes every release of Skep; a clock that is earlier was never set.
func oldestTime() time.Time { return time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC) }

// probeClock checks that the time is plausible. A host without a battery-backed clock boots in 1970 or at the
// build time of its system image.
func probeClock(now time.Time) error {
	if now.Before(oldestTime()) || now.After(oldestTime().AddDate(50, 0, 0)) {
		return fmt.Errorf("the clock shows the year %d", now.Year())
	}
	return nil
}

func probeTimeSync() error {
	var t unix.Timex
	state, err := unix.Adjtimex(&t)
	if err != nil {
		return nil //nolint:nilerr // an unauthorized caller gets no information
	}
	if state == unix.TIME_ERROR && t.Status&unix.STA_UNSYNC != 0 {
		return errors.New("it is not synchronized with a time server")
	}
	return nil
}

// synchronise returns the remedy for a host without time synchronization.
func (s System) synchronise() string {
	switch {
	case s.has("run/systemd/system") && s.has("lib/systemd/systemd-timesyncd"):
		return run("timedatectl set-ntp true")
	case s.like("fedora", "rhel", "centos", "suse", "opensuse"):
		return s.install("chrony") + ", then `systemctl enable --now chronyd`"
	case s.like("debian", "ubuntu") && s.has("run/systemd/system"):
		return s.install("systemd-timesyncd")
	default:
		return s.install("chrony")
	}
}

// littleMemory is twice what a manager and its containerd need.
const littleMemory = 400 << 20

func memorySize() uint64 {
	var si unix.Sysinfo_t
	if unix.Sysinfo(&si) != nil {
		return 0
	}
	return si.Totalram * uint64(si.Unit)
}

func probeMemory(size uint64) error {
	if size > 0 && size < littleMemory {
		return fmt.Errorf("the machine has %d MB of memory", size/1e6)
	}
	return nil
}

// probeForwarding looks for a sysctl setting that would disable the IP forwarding that the node enables.
func (s System) probeForwarding() error {
	const key = "net.ipv4.ip_forward"
	files := map[string]string{} // by name: one in /etc replaces those of the same name elsewhere
	for _, dir := range []string{"usr/lib/sysctl.d", "run/sysctl.d", "etc/sysctl.d"} {
		found, _ := filepath.Glob(filepath.Join(s.path(dir), "*.conf")) // its only error is a bad pattern
		for _, file := range found {
			files[filepath.Base(file)] = file
		}
	}
	var order []string
	for name := range files {
		order = append(order, name)
	}
	slices.Sort(order)
	value, at := "", ""
	for _, file := range append(each(order, func(name string) string { return files[name] }), s.path("etc/sysctl.conf")) {
		data, err := os.ReadFile(file)
		if err != nil {
			continue // missing or unreadable
		}
		for line := range strings.Lines(string(data)) {
			name, v, ok := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "-"), "=")
			if ok && strings.ReplaceAll(strings.TrimSpace(name), "/", ".") == key {
				value, at = strings.TrimSpace(v), file
			}
		}
	}
	if value != "0" {
		return nil
	}
	at = "/" + strings.TrimPrefix(strings.TrimPrefix(at, s.root), "/")
	return &remedyError{
		fmt.Errorf("%s has the line %s=0", at, key),
		run(`sed -i '/^[[:space:]-]*net.ipv4.ip_forward[[:space:]]*=/s/=.*/=1/' %s`, at),
	}
}

func each(list []string, f func(string) string) []string {
	out := make([]string, 0, len(list))
	for _, x := range list {
		out = append(out, f(x))
	}
	return out
}

func hostName() string {
	name, err := os.Hostname()
	if err != nil {
		return "localhost"
	}
	return name
}

// probeHostName reads only local files, because a DNS query would disclose the host name.
func (s System) probeHostName(name string) error {
	if name == "" || name == "(none)" { // the kernel's default host name
		return &remedyError{errors.New("the machine has no host name"), run("hostnamectl set-hostname NAME")}
	}
	for line := range strings.Lines(s.text("etc/hosts")) {
		line, _, _ = strings.Cut(line, "#")
		if slices.ContainsFunc(strings.Fields(line), func(w string) bool { return strings.EqualFold(w, name) }) {
			return nil
		}
	}
	for line := range strings.Lines(s.text("etc/nsswitch.conf")) {
		if sources, ok := strings.CutPrefix(strings.TrimSpace(line), "hosts:"); ok && slices.Contains(strings.Fields(sources), "myhostname") {
			return nil
		}
	}
	return fmt.Errorf("the machine's own name %s is not in /etc/hosts", name)
}

// appArmor reports whether AppArmor is enabled in the kernel and whether apparmor_parser is installed.
func (s System) appArmor() (on, tools bool) {
	return s.text("sys/module/apparmor/parameters/enabled") == "Y", s.has("sbin/apparmor_parser") || s.has("usr/sbin/apparmor_parser")
}

func (s System) probeSecurityModule() error {
	if on, tools := s.appArmor(); on && !tools {
		return errors.New("the kernel has AppArmor, but the program apparmor_parser is missing")
	}
	return nil
}

func (s System) describeSecurityModule() string {
	if on, _ := s.appArmor(); on {
		return "AppArmor, with a profile for containers"
	}
	if s.text("sys/fs/selinux/enforce") == "1" {
		return "SELinux, which confines containers if the daemon has the setting selinux-enabled"
	}
	text := "none; containers still have seccomp and reduced capabilities"
	if s.like("debian", "ubuntu") { // whose kernels have it
		text += ". To have AppArmor, " + s.install("apparmor") + " and restart the machine with the kernel's parameter apparmor=1"
	}
	return text
}
