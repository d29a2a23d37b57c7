package httpsadmin

import (
	"cmp"
	"encoding/base64"
	"math"
	"net"
	"net/mail"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// set assigns a field of a request, if it is present.
func set[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// apply changes the settings and keys as a request says, and validates the result. Errors name the flags of the
// command, and never quote a secret.
func apply(s *skepv1.HTTPSSettings, keys *skepv1.HTTPSKeys, req *skepv1.EnableHTTPSRequest) error {
	s.Enabled = true
	if s.GetAcme() == nil {
		s.Acme = new(skepv1.ACMESettings)
	}
	return cmp.Or(applyRouter(s, req), applyAuthority(s.GetAcme(), keys, req), applyDNS(s.GetAcme(), keys, req))
}

func applyRouter(s *skepv1.HTTPSSettings, req *skepv1.EnableHTTPSRequest) error {
	if req.GetConstraints() != nil {
		s.Constraints = req.GetConstraints().GetValues()
		if _, err := constraint.ParseConstraints(s.GetConstraints()); err != nil {
			return model.Invalidf("--constraint: %v", err)
		}
	}
	set(&s.HttpPort, req.HttpPort)
	set(&s.HttpsPort, req.HttpsPort)
	s.HttpPort, s.HttpsPort = cmp.Or(s.GetHttpPort(), 80), cmp.Or(s.GetHttpsPort(), 443)
	if max(s.GetHttpPort(), s.GetHttpsPort()) > math.MaxUint16 || s.GetHttpPort() == s.GetHttpsPort() {
		return model.Invalidf("--http-port and --https-port must be two different ports from 1 to 65535, not %d and %d",
			s.GetHttpPort(), s.GetHttpsPort())
	}
	if req.GetTrustedProxies() != nil {
		s.TrustedProxies = nil
		for _, text := range req.GetTrustedProxies().GetValues() {
			prefix, err := routes.ParseRange(text)
			if err != nil {
				return model.Invalidf("--trusted-proxy: %v", err)
			}
			s.TrustedProxies = append(s.TrustedProxies, prefix.String())
		}
	}
	if set(&s.PublicPort, req.PublicPort); s.GetPublicPort() > math.MaxUint16 {
		return model.Invalidf("--public-port must be a port from 1 to 65535, not %d", s.GetPublicPort())
	}
	if set(&s.OnErrors, req.OnErrors); s.GetOnErrors() != "" {
		if err := routes.CheckOnErrors(s.GetOnErrors()); err != nil {
			return model.Invalidf("--on-errors: %v", err)
		}
	}
	if err := applyHeaders(s, req.GetTrustedHeaders()); err != nil {
		return err
	}
	if set(&s.ProxyProtocol, req.ProxyProtocol); s.GetProxyProtocol() && len(s.GetTrustedProxies()) == 0 {
		return model.Invalidf("the PROXY protocol is read only from trusted proxies: add --trusted-proxy, or use --proxy-protocol=false")
	}
	return nil
}

// protoHeader is always taken from trusted proxies, so a list with only this header is the strictest.
const protoHeader = "x-forwarded-proto"

var forwardingHeader = regexp.MustCompile(`^(forwarded|x-real-ip|x-forwarded-[a-z0-9-]{1,64})$`)

func applyHeaders(s *skepv1.HTTPSSettings, names *skepv1.EnableHTTPSRequest_Values) error {
	if names == nil {
		return nil
	}
	if len(s.GetTrustedProxies()) == 0 && len(names.GetValues()) > 0 {
		return model.Invalidf("--trusted-header has no effect without --trusted-proxy")
	}
	s.TrustedHeaders = nil
	if slices.Equal(names.GetValues(), []string{"all"}) {
		return nil
	}
	list := []string{protoHeader}
	for _, name := range names.GetValues() {
		list = append(list, strings.ToLower(name))
		if !forwardingHeader.MatchString(strings.ToLower(name)) {
			return model.Invalidf("--trusted-header: %.80q is not Forwarded, X-Real-IP or X-Forwarded-NAME, nor the single word all; "+
				"other headers always reach the tasks", name)
		}
	}
	slices.Sort(list)
	s.TrustedHeaders = slices.Compact(list)
	return nil
}

// applyDefaults completes the settings that a request has left open.
func applyDefaults(before, s *skepv1.HTTPSSettings, req *skepv1.EnableHTTPSRequest) {
	s.OnErrors = cmp.Or(s.GetOnErrors(), routes.FailOnErrors)
	if len(s.GetTrustedProxies()) == 0 {
		s.TrustedHeaders = nil
	} else if len(before.GetTrustedProxies()) == 0 && req.GetTrustedHeaders() == nil {
		s.TrustedHeaders = []string{protoHeader}
	}
}

func applyAuthority(s *skepv1.ACMESettings, keys *skepv1.HTTPSKeys, req *skepv1.EnableHTTPSRequest) error {
	if req.Directory != nil && cmp.Or(req.GetDirectory(), certs.LetsEncrypt) != s.GetDirectory() {
		// These belong to the previous authority.
		s.Directory, s.Root, s.EabKeyId, s.Profile, s.Internal, keys.EabKey = req.GetDirectory(), "", "", "", false, nil
	}
	s.Directory = cmp.Or(s.GetDirectory(), certs.LetsEncrypt)
	if u, err := url.Parse(s.GetDirectory()); err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return model.Invalidf("--acme must be the https URL of an ACME directory, without a password, such as %s", certs.LetsEncrypt)
	}
	if req.Root != nil {
		s.Root = string(pki.NormalizePEM(req.GetRoot()))
		if _, err := pki.ParseCerts([]byte(s.GetRoot())); err != nil && len(req.GetRoot()) > 0 {
			return model.Invalidf("--acme-root must hold only certificates in PEM form: %v", err)
		}
	}
	if req.Eab != nil {
		i := strings.LastIndexByte(req.GetEab(), ':')
		s.EabKeyId, keys.EabKey = req.GetEab()[:max(i, 0)], readBase64(req.GetEab()[i+1:])
		if req.GetEab() != "" && (i <= 0 || len(keys.GetEabKey()) == 0) {
			return model.Invalidf("--eab must be KEY-ID:KEY, with the HMAC key in base64 as the authority shows it")
		}
	}
	set(&s.Profile, req.Profile)
	if set(&s.Email, req.Email); s.GetEmail() != "" {
		if a, err := mail.ParseAddress(s.GetEmail()); err != nil || a.Address != s.GetEmail() {
			return model.Invalidf("--email: %.80q is not an address such as ops@example.com", s.GetEmail())
		}
	}
	if set(&s.Internal, req.Internal); s.GetInternal() && s.GetDirectory() == certs.LetsEncrypt {
		return model.Invalidf("--acme-internal needs a private authority: Let's Encrypt does not certify .test and .internal; add --acme")
	}
	return nil
}

func applyDNS(s *skepv1.ACMESettings, keys *skepv1.HTTPSKeys, req *skepv1.EnableHTTPSRequest) error {
	if req.GetDnsJob() != "" && req.GetDnsServer() != "" {
		return model.Invalidf("--dns-server and --dns-job are alternatives: use one")
	}
	if req.GetDnsJob() != "" || req.DnsServer != nil && req.GetDnsServer() == "" {
		s.DnsServer, s.TsigName, s.TsigAlgorithm, keys.TsigSecret = "", "", "", nil
	}
	if req.GetDnsServer() != "" {
		s.DnsJob = ""
	}
	set(&s.DnsJob, req.DnsJob)
	set(&s.DnsServer, req.DnsServer)
	set(&s.Resolver, req.Resolver)
	if err := cmp.Or(addDNSPort("--resolver", &s.Resolver), addDNSPort("--dns-server", &s.DnsServer)); err != nil {
		return err
	}
	if req.Tsig != nil {
		if err := applyTSIG(s, keys, req.GetTsig()); err != nil {
			return err
		}
	}
	if (s.GetDnsServer() == "") != (s.GetTsigName() == "") {
		return model.Invalidf("--dns-server and --dns-tsig need each other: updates are signed with the TSIG key")
	}
	return nil
}

func applyTSIG(s *skepv1.ACMESettings, keys *skepv1.HTTPSKeys, text string) error {
	s.TsigName, s.TsigAlgorithm, keys.TsigSecret = "", "", nil
	if text == "" {
		return nil
	}
	parts := strings.Split(text, ":")
	if len(parts) == 2 {
		parts = slices.Insert(parts, 0, "hmac-sha256")
	}
	if len(parts) == 3 {
		s.TsigAlgorithm, s.TsigName, keys.TsigSecret = strings.ToLower(parts[0]), parts[1], readBase64(parts[2])
	}
	algorithms := []string{"hmac-sha1", "hmac-sha224", "hmac-sha256", "hmac-sha384", "hmac-sha512"}
	_, named := dns.IsDomainName(s.GetTsigName())
	if !named || len(keys.GetTsigSecret()) == 0 || !slices.Contains(algorithms, s.GetTsigAlgorithm()) {
		return model.Invalidf("--dns-tsig must be [ALGORITHM:]NAME:SECRET, with the secret in base64 and one of the algorithms %s",
			strings.Join(algorithms, ", "))
	}
	return nil
}

// addDNSPort validates the address of a DNS server, if there is one, and adds the default port.
func addDNSPort(flag string, server *string) error {
	if *server == "" {
		return nil
	}
	host, port, err := net.SplitHostPort(*server)
	if err != nil {
		host, port = strings.Trim(*server, "[]"), "53"
	}
	_, notAddress := netip.ParseAddr(host)
	_, notName := hostname.Parse(host)
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || notAddress != nil && (notName != nil || routes.Wildcard(host)) {
		return model.Invalidf("%s: %.80q is not the address of a DNS server, such as 192.0.2.53 or ns1.example.com:5353", flag, *server)
	}
	*server = net.JoinHostPort(host, port)
	return nil
}

// readBase64 decodes either alphabet, with or without padding. It returns nil for other text.
func readBase64(text string) []byte {
	data, err := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_").Replace(strings.TrimRight(text, "=")))
	if err != nil {
		return nil
	}
	return data
}
