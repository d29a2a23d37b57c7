package server

import (
	"cmp"
	"crypto/x509"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/skepapi"
)

// Page implements skepapi.Browsers.
func (b *browsers) Page(settings *skepv1.HTTPSSettings, role string, req *skepv1.CertificateRequest) (skepapi.LinkPage, error) {
	origin := routes.UIOrigin(settings)
	if settings.GetUi().GetHooksOnly() {
		origin = ""
	}
	hasOwnAddr, isAdmin := b.users.cfg.UIAddr != "", role == users.Admin.String()
	// Only the daemon's own address gives an admin's rights, so an admin gets the name only by asking for its port too.
	prefersOwnAddr := isAdmin && hasOwnAddr && req.GetPort() == 0
	switch {
	case origin != "" && agreesWith(origin, req) && !prefersOwnAddr:
		page := skepapi.LinkPage{URL: origin + "/"}
		if isAdmin {
			page.Warnings = []string{"at " + origin + ", an admin has only the rights of an operator: for the rest, use `skep ui` or the CLI"}
		}
		return page, nil
	case hasOwnAddr:
		return b.ownPage(req)
	case origin != "":
		return skepapi.LinkPage{}, model.Errorf(model.Precondition,
			"this daemon serves the web UI only at %s: remove --manager, or start it with --ui-addr 0.0.0.0:8443", origin)
	}
	return skepapi.LinkPage{}, model.Errorf(model.Precondition,
		"this daemon does not serve the web UI: first run `skep ui serve NAME`, or start it with --ui-addr 0.0.0.0:8443")
}

// agreesWith reports whether a request names no other host or port than those of an origin.
func agreesWith(origin string, req *skepv1.CertificateRequest) bool {
	u, err := url.Parse(origin)
	return err == nil && (req.GetHost() == "" || strings.EqualFold(req.GetHost(), u.Hostname())) &&
		(req.GetPort() == 0 || strconv.Itoa(int(req.GetPort())) == cmp.Or(u.Port(), "443"))
}

// ownPage returns the page at the daemon's --ui-addr.
func (b *browsers) ownPage(req *skepv1.CertificateRequest) (page skepapi.LinkPage, err error) {
	host, usual := req.GetHost(), cmp.Or(b.users.cfg.LinkHost, req.GetManager())
	listen, port, _ := net.SplitHostPort(b.users.cfg.UIAddr) // the configuration was checked
	isOtherHost := req.GetConnected() != "" && req.GetConnected() != usual
	switch given := b.given.Load(); {
	case given != nil:
		host, err = certifiedHost(given.Leaf, req)
		if err != nil {
			return page, err
		}
	case host == "" && isOtherHost && skepapi.MayLeadTo(req.GetConnected(), listen):
		host, page.OtherHosts = req.GetConnected(), []string{usual}
		fallthrough
	default:
		page.Warnings = []string{
			"browsers warn about the certificate, which the swarm issued itself: " +
				"get one that they trust with `skep ui serve NAME`, or give the managers one with --tlscert and --tlskey",
		}
	}
	if wanted := strconv.Itoa(int(req.GetPort())); req.GetPort() != 0 && wanted != port {
		port = wanted // of a proxy
	} else {
		number, _ := strconv.ParseUint(port, 10, 16)
		page.Listen, page.Port = listen, uint32(number)
	}
	page.URL = "https://" + net.JoinHostPort(cmp.Or(host, usual), port) + "/"
	return page, nil
}

// certifiedHost returns the host of a link to a daemon that has a configured certificate.
func certifiedHost(cert *x509.Certificate, req *skepv1.CertificateRequest) (string, error) {
	names := namesOf(cert)
	if host := req.GetHost(); host != "" {
		if cert.VerifyHostname(host) != nil {
			return "", model.Invalidf("the certificate of --tlscert is for %s, and not for %s", strings.Join(names, ", "), host)
		}
		return host, nil
	}
	for _, name := range append([]string{req.GetConnected()}, names...) {
		if !strings.HasPrefix(name, "*") && cert.VerifyHostname(name) == nil {
			return name, nil
		}
	}
	return "", model.Invalidf("the certificate of --tlscert is for %s: choose the name for the browser with --manager",
		strings.Join(names, ", "))
}
