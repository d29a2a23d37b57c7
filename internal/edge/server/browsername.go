package server

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/uigate"
	"github.com/skep-dev/skep/internal/platform/connlimit"
	"github.com/skep-dev/skep/internal/platform/forwarded"
)

// public returns the handler of the web UI's name. It serves webhooks, and passes the requests of sessions to next.
func (b *browsers) public(next http.Handler) http.Handler {
	gate := (&browserAuth{browsers: b, isPublic: true}).gate(next)
	webhooks := anonymously(hooks{browsers: b, conns: connlimit.NewPool(maxHookConns)}.ServeHTTP)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Strict-Transport-Security", "max-age=31536000")
		if strings.HasPrefix(r.URL.Path, gitsource.HookPath) {
			webhooks.ServeHTTP(w, r)
			return
		}
		gate.ServeHTTP(w, b.withClientAddress(r))
	})
}

// withClientAddress replaces the address of a trusted proxy by that of its client, as routers do.
func (b *browsers) withClientAddress(r *http.Request) *http.Request {
	s := b.state()
	if s == nil {
		return r
	}
	proxies := prefixes(routes.Settings().Get(s).GetTrustedProxies())
	if peer := addressOf(r); containsAddress(proxies, peer) {
		r = r.WithContext(r.Context())
		r.RemoteAddr = netip.AddrPortFrom(forwarded.Client(r.Header, peer, proxies), 0).String()
	}
	return r
}

// admitAtName checks a request against the settings of `skep ui serve`. A connection can outlive them.
func (b *browsers) admitAtName(r *http.Request) *uigate.Refusal {
	s := b.state()
	if s == nil {
		return notManager()
	}
	settings := routes.Settings().Get(s)
	ui, host := settings.GetUi(), r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	switch {
	case routes.UIOrigin(settings) == "" || ui.GetHooksOnly() || !strings.EqualFold(strings.TrimSuffix(host, "."), ui.GetHost()):
		return &uigate.Refusal{
			Status: http.StatusMisdirectedRequest, Title: "Wrong address",
			Text: "The web UI is not served at this name. Ask an administrator, to whom `skep ui serve` shows its address.",
		}
	case len(ui.GetAllow()) > 0 && !containsAddress(prefixes(ui.GetAllow()), addressOf(r)):
		return &uigate.Refusal{
			Status: http.StatusForbidden, Title: "Not available from your network",
			Text: "The web UI does not accept your address, " + addressOf(r).String() + ". Connect from an allowed network, " +
				"or ask an administrator to add it with `skep ui serve --allow`.",
		}
	}
	return nil
}

// addressOf returns the address of a request's client, or the zero address.
func addressOf(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // zero after an error
	return from.Addr().Unmap().WithZone("")
}

// prefixes parses stored address ranges.
func prefixes(ranges []string) []netip.Prefix {
	parsed := make([]netip.Prefix, len(ranges))
	for i, text := range ranges {
		parsed[i], _ = netip.ParsePrefix(text) // a malformed one contains no address
	}
	return parsed
}

func containsAddress(ranges []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(addr) })
}
