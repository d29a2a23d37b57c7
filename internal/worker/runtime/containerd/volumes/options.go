package volumes

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	ctdmount "github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// mountable reports whether options name a file system to mount.
func mountable(options map[string]string) bool {
	return options["type"] != "" && options["device"] != ""
}

// Hide returns mounts as they may be shown: without the passwords of their volumes.
func Hide(mounts []mount.Mount) []mount.Mount {
	var out []mount.Mount
	for i, m := range mounts {
		if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil || !docker.HasPassword(m.VolumeOptions.DriverConfig.Options) {
			continue
		}
		if out == nil {
			out = slices.Clone(mounts)
		}
		volume, driver := *m.VolumeOptions, *m.VolumeOptions.DriverConfig
		driver.Options = docker.HidePasswords(driver.Options)
		volume.DriverConfig = &driver
		out[i].VolumeOptions = &volume
	}
	if out == nil {
		return mounts
	}
	return out
}

// same reports whether two sets of options mean the same. One whose password is hidden equals any other.
func same(a, b map[string]string) bool {
	if strings.Contains(a["o"], docker.HiddenPassword) || strings.Contains(b["o"], docker.HiddenPassword) {
		a, b = docker.HidePasswords(a), docker.HidePasswords(b)
	}
	return maps.Equal(a, b)
}

// ofMount reports whether an option is meant for mount(8) or systemd. Users copy these from /etc/fstab, and the
// kernel would reject them.
func ofMount(option string) bool {
	switch option {
	case "defaults", "_netdev", "nofail", "auto", "noauto", "user", "nouser", "users", "owner", "group":
		return true
	}
	return strings.HasPrefix(option, "x-") || strings.HasPrefix(option, "comment=")
}

// lookup returns the address of a host.
type lookup func(ctx context.Context, host string) (netip.Addr, error)

// resolve asks the machine's resolver, and prefers IPv4 as Docker does.
func resolve(ctx context.Context, host string) (netip.Addr, error) {
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return netip.Addr{}, err
	}
	for _, a := range all {
		if a.Unmap().Is4() {
			return a.Unmap(), nil
		}
	}
	return all[0], nil
}

// source returns the mount to pass to the kernel. The kernel neither resolves host names nor reads credential
// files, so both are substituted here.
func source(ctx context.Context, options map[string]string, find lookup) (ctdmount.Mount, error) {
	m := ctdmount.Mount{Type: options["type"], Source: options["device"]}
	if o := options["o"]; o != "" {
		m.Options = slices.DeleteFunc(strings.Split(o, ","), ofMount)
	}
	server := ""
	switch m.Type {
	case "nfs", "nfs4":
		if host, _, ok := strings.Cut(m.Source, ":/"); ok {
			server = strings.Trim(host, "[]")
		}
	case "cifs", "smb3":
		if path, ok := strings.CutPrefix(strings.ReplaceAll(m.Source, `\`, "/"), "//"); ok {
			server, _, _ = strings.Cut(path, "/")
		}
		var err error
		m.Options, err = credentials(m.Options)
		if err != nil {
			return m, err
		}
	default:
		return m, nil
	}
	at := slices.IndexFunc(m.Options, func(o string) bool {
		return strings.HasPrefix(o, "addr=") || strings.HasPrefix(o, "ip=") && m.Type != "nfs" && m.Type != "nfs4"
	})
	key := "addr"
	if at >= 0 {
		key, server, _ = strings.Cut(m.Options[at], "=")
	}
	if server == "" {
		return m, nil // the kernel reports what is missing
	}
	address, err := netip.ParseAddr(server)
	if err != nil {
		address, err = find(ctx, server)
		if err != nil {
			return m, fmt.Errorf("error resolving passed in network volume address: %w", err)
		}
	}
	if at < 0 {
		m.Options = append(m.Options, "")
		at = len(m.Options) - 1
	}
	m.Options[at] = key + "=" + address.String()
	return m, nil
}

// credentials replaces "credentials=FILE" by the user, password and domain in the file, in the format of
// mount.cifs(8). So no password leaves the node.
func credentials(options []string) ([]string, error) {
	var out []string
	for _, o := range options {
		key, file, _ := strings.Cut(o, "=")
		if key != "credentials" && key != "cred" {
			out = append(out, o)
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, fmt.Errorf("read credentials: %w", err)
		}
		for line := range strings.SplitSeq(strings.TrimPrefix(string(text), "\ufeff"), "\n") {
			key, value, ok := strings.Cut(strings.TrimRight(line, "\r"), "=")
			key = strings.ToLower(strings.TrimSpace(key))
			if !ok || !slices.Contains([]string{"username", "user", "password", "pass", "password2", "domain", "dom", "workgroup"}, key) {
				continue
			}
			out = append(out, key+"="+strings.ReplaceAll(value, ",", ",,"))
		}
	}
	return out, nil
}
