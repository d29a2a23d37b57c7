package kernel

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Sysctl writes a setting of the calling thread's namespace if it is not so yet.
func Sysctl(file, value string) error {
	path := filepath.Join("/proc/sys", file)
	if data, err := os.ReadFile(path); err == nil && len(data) > 0 && string(data[:len(data)-1]) == value {
		return nil
	}
	if err := os.WriteFile(path, []byte(value), 0o644); err != nil { //nolint:gosec // the kernel's file
		return fmt.Errorf("set %s: %w", file, err)
	}
	return nil
}

// Sysctls writes several settings, skipping those that the kernel does not have.
func Sysctls(settings ...[2]string) error {
	var errs []error
	for _, s := range settings {
		if err := Sysctl(s[0], s[1]); err != nil && !errors.Is(err, unix.ENOENT) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// WithoutIPv6 disables IPv6 on a link of a namespace. The link loses its IPv6 addresses and routes, and ignores router
// advertisements even if IPv6 is later enabled for all links.
func WithoutIPv6(ns netns.NsHandle, link string) error {
	conf := "net/ipv6/conf/" + link
	return Within(ns, func() error {
		return Sysctls([2]string{conf + "/accept_ra", "0"}, [2]string{conf + "/disable_ipv6", "1"})
	})
}

// LinkHasIPv6 reports whether IPv6 is switched on for a link of a namespace.
func LinkHasIPv6(ns netns.NsHandle, link string) (has bool, err error) {
	err = Within(ns, func() error {
		off, err := os.ReadFile(filepath.Join("/proc/sys/net/ipv6/conf", link, "disable_ipv6"))
		has = strings.HasPrefix(string(off), "0")
		if errors.Is(err, unix.ENOENT) { // a kernel without IPv6
			return nil
		}
		return err
	})
	return has, err
}

// ForwardIPv6 enables IPv6 forwarding in the calling thread's namespace. A forwarding host ignores router
// advertisements unless they are explicitly enabled on each link.
func ForwardIPv6() error {
	const all = "net/ipv6/conf/all/forwarding"
	if data, err := os.ReadFile(filepath.Join("/proc/sys", all)); err != nil || len(data) > 0 && data[0] != '0' {
		return err
	}
	links, err := os.ReadDir("/proc/sys/net/ipv6/conf")
	if err != nil {
		return fmt.Errorf("list links: %w", err)
	}
	for _, l := range links {
		file := "net/ipv6/conf/" + l.Name() + "/accept_ra"
		if data, err := os.ReadFile(filepath.Join("/proc/sys", file)); err != nil || !strings.HasPrefix(string(data), "1") {
			continue
		}
		if err := Sysctl(file, "2"); err != nil {
			return err
		}
	}
	return Sysctl(all, "1")
}
