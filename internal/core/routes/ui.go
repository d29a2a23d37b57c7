package routes

import (
	"net"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
)

// UIOrigin returns the origin at which browsers reach the web UI, or "" if it has no name or HTTPS is disabled.
func UIOrigin(settings *skepv1.HTTPSSettings) string {
	host, port := settings.GetUi().GetHost(), settings.GetHttpsPort()
	if settings.GetPublicPort() != 0 {
		port = settings.GetPublicPort()
	}
	switch {
	case host == "" || !settings.GetEnabled():
		return ""
	case port == 443:
		return "https://" + host
	}
	return "https://" + net.JoinHostPort(host, strconv.Itoa(int(port)))
}
