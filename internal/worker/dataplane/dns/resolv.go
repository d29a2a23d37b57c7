package dns

import (
	"net/netip"
	"os"
	"slices"
	"strings"
)

// parseResolvConf reads the lines of resolv.conf(5) that matter to containers; the last
// search line counts.
func parseResolvConf(text string) (servers, search, options []string) {
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") || strings.HasPrefix(fields[0], ";") {
			continue
		}
		switch fields[0] {
		case "nameserver":
			servers = append(servers, fields[1])
		case "search", "domain":
			search = fields[1:]
		case "options":
			options = append(options, fields[1:]...)
		}
	}
	return servers, search, options
}

// HostSettings returns the host's resolver settings.
func HostSettings() (servers, search, options []string) { return readSettings(true) }

// ContainerSettings returns the resolver settings for a container. It omits servers on loopback addresses, which a
// container cannot reach, and falls back to Google's public servers if no others remain.
func ContainerSettings() (servers, search, options []string) { return readSettings(false) }

func readSettings(host bool) (servers, search, options []string) {
	for _, file := range []string{"/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"} {
		data, err := os.ReadFile(file)
		if err != nil {
			continue
		}
		servers, search, options = parseResolvConf(string(data))
		if host {
			return servers, search, options
		}
		servers = slices.DeleteFunc(servers, func(s string) bool {
			addr, err := netip.ParseAddr(s)
			return err != nil || addr.IsLoopback()
		})
		if len(servers) > 0 {
			return servers, search, options
		}
	}
	return []string{"8.8.8.8", "8.8.4.4"}, search, options
}
