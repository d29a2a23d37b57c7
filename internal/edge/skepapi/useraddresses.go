package skepapi

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
)

// fillAddresses sets the addresses of this manager in a request for a file or a link. The one that a remote client has
// used should work for other users too.
func (a *API) fillAddresses(r *http.Request, req *skepv1.CertificateRequest) {
	req.Manager = a.Membership.Status().NodeAddr
	isFile := req.GetLink() == ""
	if host, _, err := net.SplitHostPort(r.Host); err == nil && r.TLS != nil {
		req.Connected = host
		if listsBoth := users.IsRemoteHost(host); isFile && !listsBoth {
			req.Manager = host
		}
	} else if isFile && a.Users != nil && !a.servesAt(req.GetConnected(), req.GetPort()) {
		req.Connected = ""
	}
	if !users.IsRemoteHost(req.GetConnected()) {
		req.Connected = ""
	}
}

// servesAt reports whether users can expect this manager at a host.
func (a *API) servesAt(host string, port uint32) bool {
	return MayLeadTo(host, a.Users.Listen(port)) && a.Users.Covers(host)
}

// MayLeadTo reports whether a host of this node is a usable default for a listener at the address listen, which is empty
// for all. Another address of its interfaces is not, nor is a name, which may stand for one. NAT may forward the rest.
func MayLeadTo(host, listen string) bool {
	if listen == "" || listen == host || net.ParseIP(listen).IsUnspecified() {
		return true
	}
	ip := net.ParseIP(host)
	own, err := net.InterfaceAddrs()
	return ip != nil && err == nil && !slices.ContainsFunc(own, func(addr net.Addr) bool {
		prefix, ok := addr.(*net.IPNet)
		return ok && prefix.IP.Equal(ip)
	})
}

// defaultHost returns the first host of a file if that is the one through which an admin was connected, or "".
func defaultHost(info *skepv1.UserCertificate) string {
	if len(info.GetOtherHosts()) == 0 {
		return ""
	}
	return info.GetHost()
}

// obstacles returns warnings about what keeps users from connecting to this manager, which listens for them at a port of
// the address listen. That is empty for all. The host is the one that they use by default, or empty.
func (a *API) obstacles(host, listen string, port uint32) (warnings []string) {
	ip, err := netip.ParseAddr(listen)
	listensOnAll := listen == "" || err == nil && ip.IsUnspecified()
	if !listensOnAll && !slices.Contains([]string{listen, ""}, host) {
		warnings = append(warnings, fmt.Sprintf("this manager listens for the user only at %s: "+
			"unless %s leads there, choose another address with --manager", listen, host))
	}
	if a.Firewall == nil || ip.IsLoopback() {
		return warnings
	}
	if closed := a.Firewall.ClosedPort(uint16(port)); closed != "" {
		warnings = append(warnings, closed)
	}
	return warnings
}
