package lifecycle

import (
	"regexp"
	"strconv"
	"strings"
)

// This file recognizes a health check that cannot reach its server: musl resolves localhost to ::1 first, and BusyBox's
// wget tries no other address.

var (
	localhostURL = regexp.MustCompile(`(?:^|[\s/@'"=])localhost(?::(\d+))?(?:$|[\s/'"?])`)
	notConnected = regexp.MustCompile(`(?i)refused|::1|can(?:'t|not) (?:connect|assign)|address not available`)
)

// LocalhostPort returns the port that a health check calls at localhost, or zero if it does not.
func LocalhostPort(check []string) uint16 {
	command := strings.Join(check, " ")
	match := localhostURL.FindStringSubmatch(command)
	switch {
	case match == nil:
		return 0
	case match[1] != "":
		port, err := strconv.ParseUint(match[1], 10, 16)
		if err != nil {
			return 0
		}
		return uint16(port)
	case strings.Contains(command, "https://localhost"):
		return 443
	default:
		return 80
	}
}

// IPv4OnlyPort returns the port that a health check calls at localhost, if a task accepts connections there at 127.0.0.1
// but not at ::1. Otherwise it returns zero.
func IPv4OnlyPort(check []string, sockets []Socket) uint16 {
	port := LocalhostPort(check)
	var four, six bool
	for _, s := range sockets {
		a := s.Addr.Addr().Unmap()
		if s.Protocol == tcp && s.Addr.Port() == port && (a.IsUnspecified() || a.IsLoopback()) {
			four, six = four || a.Is4(), six || a.Is6()
		}
	}
	if !four || six {
		return 0
	}
	return port
}

// missedLocalhost reports whether a health check has probably failed because it called ::1.
func (x Exit) missedLocalhost() bool {
	return x.IPv4OnlyPort != 0 && (strings.TrimSpace(x.HealthOutput) == "" || notConnected.MatchString(x.HealthOutput))
}
