package address

import (
	"context"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/hostaddr"
)

// defaultPort is the port that managers listen on by default.
const defaultPort = 2377

// Link is a network interface of this host, with the fields needed to choose an address.
type Link struct {
	name     string
	loopback bool
	addrs    []netip.Addr
}

// SystemLinks lists the interfaces that are up.
func SystemLinks() ([]Link, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, model.Wrap(model.Internal, err, "list network interfaces")
	}
	var links []Link
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addrs, err := i.Addrs()
		if err != nil {
			return nil, model.Wrap(model.Internal, err, "list addresses of "+i.Name)
		}
		l := Link{name: i.Name, loopback: i.Flags&net.FlagLoopback != 0}
		for _, a := range addrs {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				l.addrs = append(l.addrs, prefix.Addr().Unmap())
			}
		}
		links = append(links, l)
	}
	return links, nil
}

// ResolveListen parses a listen address: an IP address or interface name, with an optional port. An empty one is
// rejected with Docker's error message.
func ResolveListen(links []Link, spec string) (netip.AddrPort, error) {
	if spec == "" {
		return netip.AddrPort{}, model.Errorf(model.Invalid, `invalid ListenAddr "": invalid empty address`)
	}
	host, port, err := SplitHostPort(spec)
	if err == nil {
		if addr, ok := resolveHost(links, host); ok {
			return netip.AddrPortFrom(addr, port), nil
		}
	}
	return netip.AddrPort{}, model.Errorf(model.Invalid,
		"listen address must be an IP address or network interface (with optional port number)")
}

// resolveAdvertise chooses the address at which other nodes reach this manager: spec if set,
// else the listen address if it is specific, else the host's only address.
// The port defaults to the listener's.
func resolveAdvertise(links []Link, spec string, listen netip.AddrPort) (netip.AddrPort, error) {
	if spec != "" {
		return parseAdvertise(links, spec, listen.Port())
	}
	if !listen.Addr().IsUnspecified() {
		return listen, nil
	}
	addr, err := onlyAddress(links)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.AddrPortFrom(addr, listen.Port()), nil
}

// Advertised is a node's advertised address: addr is HOST:PORT, whose host may be a DNS name, and ip its IP address.
type Advertised struct {
	Addr string
	IP   netip.Addr
}

// lookupTimeout bounds the lookup of a name to advertise.
const lookupTimeout = 5 * time.Second

// Advertise is like resolveAdvertise, but also accepts a DNS name, which is advertised unresolved.
func Advertise(ctx context.Context, links []Link, spec string, listen netip.AddrPort) (Advertised, error) {
	at, err := resolveAdvertise(links, spec, listen)
	host, port, badPort := SplitHostPort(spec)
	if err == nil || badPort != nil || !IsHostName(host) {
		return Advertised{at.String(), at.Addr()}, err
	}
	if _, _, hasPort := cutPort(spec); !hasPort {
		port = listen.Port()
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found, lookupErr := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if lookupErr != nil && !strings.Contains(host, ".") {
		return Advertised{}, err // more likely a misspelt interface
	}
	if lookupErr != nil {
		return Advertised{}, model.Errorf(model.Invalid, "%w, or a name that resolves: %w", err, lookupErr)
	}
	ip, err := addressOfName(links, found)
	if err != nil {
		return Advertised{},
			model.Errorf(model.Invalid, "%s resolves to a loopback address on this machine, and %w: correct /etc/hosts", host, err)
	}
	return Advertised{net.JoinHostPort(host, strconv.Itoa(int(port))), ip}, nil
}

// IsHostName reports whether host has the form of a DNS name rather than an IP address.
func IsHostName(host string) bool {
	return len(host) <= 253 && regexp.MustCompile(`^([a-zA-Z0-9_-]+\.)*[a-zA-Z][a-zA-Z0-9_-]*\.?$`).MatchString(host)
}

// addressOfName chooses among the addresses that a node's name resolves to: this host's own first, and IPv4 before
// IPv6. Many distributions map the host name to a loopback address, which other nodes cannot use, so without a global
// unicast address it falls back to onlyAddress.
func addressOfName(links []Link, found []netip.Addr) (netip.Addr, error) {
	var best netip.Addr
	rank := func(a netip.Addr) (n int) {
		if HasAddress(links, a) {
			n += 2
		}
		if a.Is4() {
			n++
		}
		return n
	}
	for _, a := range found {
		a = a.Unmap()
		if a.IsGlobalUnicast() && (!best.IsValid() || rank(a) > rank(best)) {
			best = a
		}
	}
	if best.IsValid() {
		return best, nil
	}
	return onlyAddress(links)
}

// parseAdvertise parses a user-supplied advertise address; port is the default port.
func parseAdvertise(links []Link, spec string, port uint16) (netip.AddrPort, error) {
	invalid := model.Errorf(model.Invalid,
		"advertise address must be a non-zero IP address or network interface (with optional port number)")
	host, explicitPort, err := SplitHostPort(spec)
	if err != nil {
		return netip.AddrPort{}, invalid
	}
	if _, _, hasPort := cutPort(spec); hasPort {
		port = explicitPort
	}
	addr, ok := resolveHost(links, host)
	if !ok || addr.IsUnspecified() {
		return netip.AddrPort{}, invalid
	}
	return netip.AddrPortFrom(addr, port), nil
}

// ResolveDataPath resolves the address for overlay traffic. An empty spec stays empty and means the advertised address.
func ResolveDataPath(links []Link, spec string) (string, error) {
	if spec == "" {
		return "", nil
	}
	if addr, ok := resolveHost(links, spec); ok && !addr.IsUnspecified() {
		return addr.String(), nil
	}
	return "", model.Errorf(model.Invalid,
		"data path address must be a non-zero IP address or network interface (without a port number)")
}

// onlyAddress returns the host's only global unicast IPv4 address, or its only such IPv6 address if it has no IPv4 one.
// It fails if there are several or none. Loopback and container interfaces are ignored.
func onlyAddress(links []Link) (netip.Addr, error) {
	for _, want4 := range []bool{true, false} {
		var found netip.Addr
		var on string
		for _, l := range links {
			if l.loopback || hostaddr.OfContainers(l.name) {
				continue
			}
			for _, a := range l.addrs {
				if a.Is4() != want4 || !a.IsGlobalUnicast() {
					continue
				}
				switch {
				case !found.IsValid():
					found, on = a, l.name
				case on == l.name:
					return netip.Addr{}, model.Errorf(model.Invalid,
						"could not choose an IP address to advertise since this system has multiple addresses on interface %s (%s and %s)", on, found, a)
				default:
					return netip.Addr{}, model.Errorf(model.Invalid,
						"could not choose an IP address to advertise since this system has multiple addresses on different "+
							"interfaces (%s on %s and %s on %s)", found, on, a, l.name)
				}
			}
		}
		if found.IsValid() {
			return found, nil
		}
	}
	return netip.Addr{}, model.Errorf(model.Invalid, "could not find the system's IP address")
}

// resolveHost turns an IP address or interface name into an address. A name resolves to the interface's first IPv4
// address, or to its first IPv6 address if it has no IPv4 one. It is not an error for the interface to have several.
func resolveHost(links []Link, host string) (netip.Addr, bool) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr.Unmap(), true
	}
	for _, l := range links {
		if l.name != host {
			continue
		}
		var best netip.Addr
		for _, a := range l.addrs {
			if !best.IsValid() || (a.Is4() && !best.Is4()) {
				best = a
			}
		}
		return best, best.IsValid()
	}
	return netip.Addr{}, false
}

// SplitHostPort splits host[:port]; without a port it is defaultPort.
func SplitHostPort(spec string) (host string, port uint16, err error) {
	host, text, ok := cutPort(spec)
	if !ok {
		return host, defaultPort, nil
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, model.Errorf(model.Invalid, "port %q is not a number below 65536", text)
	}
	return host, uint16(n), nil
}

// cutPort splits off the port, if there is one. IPv6 addresses with a port need brackets.
func cutPort(spec string) (host, port string, ok bool) {
	if h, p, err := net.SplitHostPort(spec); err == nil {
		return h, p, true
	}
	return strings.Trim(spec, "[]"), "", false
}

// CheckRemotes rejects manager addresses without a host, which would refer to this host, with Docker's error message.
func CheckRemotes(addrs []string) error {
	for _, addr := range addrs {
		if host, _, _ := cutPort(strings.TrimSpace(addr)); host == "" {
			return model.Errorf(model.Invalid, "invalid remoteAddr %q: invalid empty address", addr)
		}
	}
	return nil
}

// WithDefaultPort returns addr, an IP address or host name, with the default port if it
// has none.
func WithDefaultPort(addr string) string {
	host, port, ok := cutPort(addr)
	if !ok {
		port = strconv.Itoa(defaultPort)
	}
	return net.JoinHostPort(host, port)
}

// HostAddr returns the IP address in HOST or HOST:PORT; zero if the host is not an IP address.
func HostAddr(text string) netip.Addr {
	a, _ := netip.ParseAddr(Host(text)) // zero on error
	return a.Unmap()
}

// HasAddress reports whether an address is one of this machine's.
func HasAddress(links []Link, addr netip.Addr) bool {
	return slices.ContainsFunc(links, func(l Link) bool { return slices.Contains(l.addrs, addr) })
}

// sole returns an interface's address of the same family as like, if it has exactly one.
func (l Link) sole(like netip.Addr) (only netip.Addr) {
	for _, a := range l.addrs {
		if a.Is4() != like.Is4() || !a.IsGlobalUnicast() {
			continue
		}
		if only.IsValid() {
			return netip.Addr{}
		}
		only = a
	}
	return only
}

// withHost replaces the host of HOST[:PORT].
func withHost(addr, host string) string {
	if _, port, err := net.SplitHostPort(addr); err == nil {
		return net.JoinHostPort(host, port)
	}
	return host
}

// Port returns the port of HOST:PORT, or zero.
func Port(addr string) uint16 {
	_, text, err := net.SplitHostPort(addr)
	if err != nil {
		return 0
	}
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return uint16(number)
}

// Host returns the host of HOST:PORT.
func Host(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}
