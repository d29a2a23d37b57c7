package hostpath

import (
	"path"
	"slices"
	"strings"
)

// MayHoldData reports whether a path may hold the data of a service. Sockets and system paths do not.
// Some programs keep data below /etc.
func MayHoldData(p string) bool {
	p = path.Clean(p)
	exact := []string{
		"/", "/etc", "/tmp", "/var", "/var/tmp", "/var/log", "/etc/localtime", "/etc/timezone", "/etc/hosts", "/etc/hostname",
		"/etc/resolv.conf", "/etc/passwd", "/etc/group", "/etc/machine-id", "/etc/os-release",
	}
	trees := append(SystemDirs(), "/lib/modules", "/usr/lib/modules", "/usr/bin", "/usr/share/zoneinfo", "/etc/ssl/certs", "/var/log/journal")
	system := slices.Contains(exact, p) || slices.ContainsFunc(trees, func(dir string) bool { return dir != "/etc" && Within(dir, p) })
	return path.IsAbs(p) && !system && !strings.HasSuffix(p, ".sock")
}

// Overlap reports whether two paths are the same, or one is below the other.
func Overlap(a, b string) bool { return Within(a, b) || Within(b, a) }

// Listable reports whether a directory can be in the list of those that the swarm creates for a service.
func Listable(p string) bool {
	return Creatable(p) && MayHoldData(p) && p == path.Clean(p) && !strings.Contains(p, ",") && !strings.Contains(p, "{{")
}

// Restorable reports whether a restore may write to a path. The programs and the accounts of the host are out of its
// reach.
func Restorable(p string) bool {
	exact := []string{"/usr", "/usr/local", "/usr/share", "/var/lib", "/root", "/etc/shadow", "/etc/gshadow", "/etc/sudoers", "/etc/fstab"}
	trees := []string{
		"/bin", "/sbin", "/boot", "/lib", "/lib64", "/usr/sbin", "/usr/lib", "/usr/lib64", "/usr/libexec", "/usr/local/bin", "/usr/local/sbin",
		"/etc/ssh", "/etc/sudoers.d", "/etc/pam.d", "/etc/systemd", "/etc/cron.d", "/etc/skep", "/root/.ssh",
		"/usr/local/lib", "/usr/local/libexec", "/var/spool/cron", "/var/lib/containerd", "/etc/cron.hourly", "/etc/cron.daily",
		"/etc/cron.weekly", "/etc/cron.monthly", "/etc/crontab",
	}
	isSystem := slices.Contains(exact, p) || slices.ContainsFunc(trees, func(dir string) bool { return Within(dir, p) })
	return p == path.Clean(p) && MayHoldData(p) && !isSystem
}
