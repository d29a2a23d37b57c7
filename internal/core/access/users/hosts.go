package users

import (
	"net/netip"
	"regexp"
	"strings"
)

var hostName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$`)

// IsHost reports whether a text can be in a certificate as the name or address of a server.
func IsHost(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil || len(text) <= 253 && hostName.MatchString(text)
}

// IsRemoteHost reports whether a text is a name or address that can lead to the same server from other machines.
func IsRemoteHost(text string) bool {
	if ip, err := netip.ParseAddr(text); err == nil {
		return ip.Zone() == "" && ip.Unmap().IsGlobalUnicast()
	}
	return IsHost(text) && !strings.HasSuffix("."+strings.ToLower(text), ".localhost")
}
