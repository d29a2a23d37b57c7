package router

import (
	"net/netip"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// convertUpdate converts the services, certificates and pages of an update.
func convertUpdate(u *skepv1.RouterUpdate) proxy.Update {
	out := proxy.Update{
		Complete: u.GetComplete(), Services: map[string]*proxy.Service{}, Certificates: map[string]*proxy.Certificate{},
		Pages: map[string]*proxy.Page{},
	}
	for _, id := range u.GetRemovedServices() {
		out.Services[id] = nil
	}
	for _, s := range u.GetServices() {
		out.Services[s.GetId()] = convertService(s)
	}
	for _, name := range u.GetRemovedCertificates() {
		out.Certificates[name] = nil
	}
	for _, c := range u.GetCertificates() {
		out.Certificates[c.GetName()] = &proxy.Certificate{Chain: c.GetChain(), Key: c.GetKey()}
	}
	for _, stack := range u.GetRemovedPages() {
		out.Pages[stack] = nil
	}
	for _, p := range u.GetPages() {
		out.Pages[p.GetStack()] = &proxy.Page{Content: p.GetContent(), Type: p.GetType()}
	}
	return out
}

func convertService(s *skepv1.RoutedService) *proxy.Service {
	out := &proxy.Service{
		Name: s.GetName(), Redirects: s.GetRedirects(), Strip: s.GetStrip(), Allow: prefixes(s.GetAllow()),
		Authenticate: s.GetAuthenticate(), Users: s.GetUsers(), Timeout: s.GetTimeout().AsDuration(), OnDemand: s.GetOnDemand(),
		AllowPaths: s.GetAllowPaths(), UsersPaths: s.GetUsersPaths(), HidePassword: s.GetHidePassword(), PassPreflight: s.GetPassPreflight(),
		AuthServer: s.GetAuthServer(), Tenant: s.GetTenant(), Headers: s.GetHeaders(), Compress: s.GetCompress(), Sticky: s.GetSticky(),
		DownloadPause: s.GetDownloadPause().AsDuration(), SessionCookies: s.GetSessionCookies(), Tasks: convertTasks(s.GetTasks()),
	}
	if m := s.GetMaintenance(); m != nil {
		out.Maintenance = &proxy.Maintenance{
			Stack: m.GetStack(), Allow: prefixes(m.GetAllow()), Tasks: convertTasks(m.GetTasks()), OnDemand: m.GetOnDemand(),
		}
	}
	if a := s.GetAuth(); a != nil {
		out.Auth = &proxy.ForwardAuth{Host: a.GetHost(), Path: a.GetPath(), Query: a.GetQuery(), Headers: a.GetHeaders(), Paths: a.GetPaths()}
	}
	if l := s.GetRateLimit(); l != nil {
		out.RateLimit = &proxy.RateLimit{Requests: int(l.GetRequests()), Period: l.GetPeriod().AsDuration(), Paths: l.GetPaths()}
	}
	switch s.GetBackend() {
	case skepv1.RoutedService_BACKEND_H2C:
		out.Protocol = proxy.H2C
	case skepv1.RoutedService_BACKEND_HTTPS:
		out.Protocol = proxy.HTTPS
	default:
		out.Protocol = proxy.HTTP
	}
	for _, r := range s.GetRoutes() {
		out.Routes = append(out.Routes, proxy.Route{Host: r.GetHost(), Path: r.GetPath(), Port: uint16(r.GetPort())})
	}
	return out
}

func convertTasks(tasks []*skepv1.RoutedTask) (out []proxy.Task) {
	for _, t := range tasks {
		if addr, err := netip.ParseAddr(t.GetAddress()); err == nil {
			out = append(out, proxy.Task{
				ID: t.GetId(), Name: t.GetName(), Network: t.GetNetworkId(), Addr: addr, Port: uint16(t.GetPort()), Weight: t.GetWeight(),
				SpecVersion: t.GetSpecVersion(),
			})
		}
	}
	return out
}

// convertSettings converts settings for a router that has joined the given networks.
func convertSettings(s *skepv1.RouterSettings, networks []string) proxy.Settings {
	return proxy.Settings{
		HTTPPort: uint16(s.GetHttpPort()), HTTPSPort: uint16(s.GetHttpsPort()), TrustedProxies: prefixes(s.GetTrustedProxies()),
		ProxyProtocol: s.GetProxyProtocol(), Networks: networks,
		PublicPort: uint16(s.GetPublicPort()), TrustedHeaders: s.GetTrustedHeaders(), Challenges: s.GetChallenges(),
		UIHost: s.GetUiHost(), UIServed: s.GetUiServed(),
	}
}

func convertLinks(links []*skepv1.RouterLink) []runtime.OverlayRequest {
	var out []runtime.OverlayRequest
	for _, l := range links {
		o := runtime.OverlayRequest{NetworkID: l.GetNetworkId(), Name: l.GetNetworkName()}
		for _, p := range prefixes(l.GetAddresses()) {
			if p.Addr().Is6() {
				o.Address6 = p
			} else {
				o.Address = p
			}
		}
		out = append(out, o)
	}
	return out
}

// prefixes parses address ranges. A malformed one stays in the list but contains no address, so that an allow-list
// does not become empty, which would allow everything.
func prefixes(texts []string) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range texts {
		p, _ := netip.ParsePrefix(text)
		out = append(out, p)
	}
	return out
}
