package certificates

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/internal/core/https/routes"
)

const (
	queryTimeout = 4 * time.Second
	maxAliases   = 8
)

// resolver sends DNS messages. Unlike package net, it ignores /etc/hosts and search domains, as an authority does.
type resolver struct {
	// server is the recursive server; empty for those of the host.
	server string
	// send replaces the network, if set.
	send func(ctx context.Context, m *dns.Msg, server string) (*dns.Msg, error)
}

// exchange sends a message to a server. tsigSecret, in base64, signs an update.
func (r resolver) exchange(ctx context.Context, m *dns.Msg, server, tsigSecret string) (*dns.Msg, error) {
	if r.send != nil {
		return r.send(ctx, m, server)
	}
	client := &dns.Client{Net: "udp", Timeout: queryTimeout}
	if t := m.IsTsig(); t != nil {
		client.Net, client.TsigSecret = "tcp", map[string]string{t.Hdr.Name: tsigSecret}
	}
	for {
		conn, err := client.DialContext(ctx, server)
		if err != nil {
			return nil, err
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() }) // the client obeys only the deadline
		answer, _, err := client.ExchangeWithConnContext(ctx, m, conn)
		stop()
		_ = conn.Close()
		if err != nil || !answer.Truncated || client.Net == "tcp" {
			return answer, err
		}
		client.Net = "tcp"
	}
}

// ask sends a query to one server. A name that does not exist is not an error.
func (r resolver) ask(ctx context.Context, server, name string, kind uint16) (*dns.Msg, error) {
	answer, err := r.exchange(ctx, new(dns.Msg).SetQuestion(dns.Fqdn(name), kind), server, "")
	if err == nil && answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError {
		err = errors.New(dns.RcodeToString[answer.Rcode])
	}
	if err != nil {
		return nil, fmt.Errorf("look up %s at %s: %w", name, server, err)
	}
	return answer, nil
}

// query asks the recursive servers in turn.
func (r resolver) query(ctx context.Context, name string, kind uint16) (answer *dns.Msg, err error) {
	if r.server != "" {
		return r.ask(ctx, r.server, name, kind)
	}
	config, err := dns.ClientConfigFromFile("/etc/resolv.conf")
	if err != nil || len(config.Servers) == 0 {
		config = &dns.ClientConfig{Servers: []string{"127.0.0.1"}, Port: "53"} // as the C library assumes
	}
	for _, server := range config.Servers {
		answer, err = r.ask(ctx, net.JoinHostPort(server, config.Port), name, kind)
		if err == nil {
			break
		}
	}
	return answer, err
}

// recordsOf returns the records of one type.
func recordsOf[T dns.RR](section []dns.RR) []T {
	var list []T
	for _, rr := range section {
		if record, ok := rr.(T); ok {
			list = append(list, record)
		}
	}
	return list
}

// addresses returns the sorted addresses of a name; none if it does not exist.
func (r resolver) addresses(ctx context.Context, name string) ([]string, error) {
	var list []string
	for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
		answer, err := r.query(ctx, name, kind)
		if err != nil {
			return nil, err
		}
		for _, a := range recordsOf[*dns.A](answer.Answer) {
			list = append(list, a.A.String())
		}
		for _, a := range recordsOf[*dns.AAAA](answer.Answer) {
			list = append(list, a.AAAA.String())
		}
	}
	slices.Sort(list)
	return slices.Compact(list[:min(len(list), 32)]), nil
}

// excludingCAA returns the domain whose CAA records (RFC 8659) apply to a host and name none of the identities. It
// returns "" if there is none, or if that is unknown.
func (r resolver) excludingCAA(ctx context.Context, host string, identities []string) string {
	for name := strings.TrimPrefix(host, "*."); len(identities) > 0 && strings.Contains(name, "."); _, name, _ = strings.Cut(name, ".") {
		answer, err := r.query(ctx, name, dns.TypeCAA)
		if err != nil {
			return ""
		}
		issuers := map[string][]string{}
		for _, caa := range recordsOf[*dns.CAA](answer.Answer) {
			issuer, _, _ := strings.Cut(strings.ToLower(caa.Value), ";")
			issuers[strings.ToLower(caa.Tag)] = append(issuers[strings.ToLower(caa.Tag)], strings.TrimSpace(issuer))
		}
		allowed := issuers["issue"]
		if routes.Wildcard(host) && len(issuers["issuewild"]) > 0 {
			allowed = issuers["issuewild"]
		}
		if len(allowed) > 0 && !slices.ContainsFunc(identities, func(id string) bool { return slices.Contains(allowed, strings.ToLower(id)) }) {
			return name
		}
		if len(issuers) > 0 {
			break
		}
	}
	return ""
}

// canonical follows the CNAME records of a name as far as they can be looked up, and returns a fully qualified name.
func (r resolver) canonical(ctx context.Context, name string) string {
	name = dns.CanonicalName(name)
	for range maxAliases {
		answer, err := r.query(ctx, name, dns.TypeCNAME)
		if err != nil {
			break
		}
		aliases := recordsOf[*dns.CNAME](answer.Answer)
		if len(aliases) == 0 || r.fromWildcard(ctx, name, aliases[0]) {
			break
		}
		name = dns.CanonicalName(aliases[0].Target)
	}
	return name
}

// fromWildcard reports whether the alias of a name only stems from a wildcard record, such as that of a load balancer.
// Such an alias delegates no challenge, and a record at the name itself overrides it.
func (r resolver) fromWildcard(ctx context.Context, name string, alias *dns.CNAME) bool {
	parent, ok := strings.CutPrefix(name, challengeLabel)
	if !ok {
		return false
	}
	answer, err := r.query(ctx, "*."+parent, dns.TypeCNAME)
	return err == nil && slices.ContainsFunc(recordsOf[*dns.CNAME](answer.Answer), func(wildcard *dns.CNAME) bool {
		return strings.EqualFold(wildcard.Target, alias.Target)
	})
}

// at returns a resolver that asks another server, unless that is "".
func (r resolver) at(server string) resolver {
	r.server = cmp.Or(server, r.server)
	return r
}

// zone returns the zone of a name; "" if the server knows none. The answer for an alias is about its target, so then the
// parent is asked.
func (r resolver) zone(ctx context.Context, name string) (string, error) {
	for ; name != ""; _, name, _ = strings.Cut(name, ".") {
		answer, err := r.query(ctx, name, dns.TypeSOA)
		if err != nil {
			return "", err
		}
		if len(recordsOf[*dns.CNAME](answer.Answer)) > 0 {
			continue
		}
		for _, soa := range recordsOf[*dns.SOA](slices.Concat(answer.Answer, answer.Ns)) {
			if dns.IsSubDomain(soa.Hdr.Name, name) {
				return dns.CanonicalName(soa.Hdr.Name), nil
			}
		}
		break
	}
	return "", nil
}

// nameServers returns the addresses, with ports, of each authoritative server for a name, as far as they are known.
func (r resolver) nameServers(ctx context.Context, name string) [][]string {
	zone, err := r.zone(ctx, name)
	if err != nil || zone == "" {
		return nil
	}
	answer, err := r.query(ctx, zone, dns.TypeNS)
	if err != nil {
		return nil
	}
	var servers [][]string
	for _, ns := range recordsOf[*dns.NS](answer.Answer) {
		addresses, _ := r.addresses(ctx, ns.Ns) // none after an error
		for i, a := range addresses {
			addresses[i] = net.JoinHostPort(a, "53")
		}
		if len(addresses) > 0 {
			servers = append(servers, addresses)
		}
	}
	return servers
}
