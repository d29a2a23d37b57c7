package httpsadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// registrationWait is how long ServeUI waits for the swarm's first ACME account, which the CAA record names.
const registrationWait = 5 * time.Second

// ServeUI sets or removes the name at which managers serve the web UI.
func (h *Server) ServeUI(ctx context.Context, req *skepv1.ServeUIRequest) (*skepv1.ServeUIResponse, error) {
	resp, err := h.serveUI(ctx, req)
	return resp, wire.ToStatus(err)
}

func (h *Server) serveUI(ctx context.Context, req *skepv1.ServeUIRequest) (*skepv1.ServeUIResponse, error) {
	if req.GetDryRun() {
		s, err := h.state.Read(ctx)
		if err != nil {
			return nil, err
		}
		return describeUI(s), nil
	}
	ui, err := parseUI(req.GetUi())
	if err != nil {
		return nil, err
	}
	var warnings []string
	s, err := h.state.Commit(ctx, func(tx *store.Tx) (err error) {
		warnings, err = h.putUI(tx, ui)
		return err
	})
	if err != nil {
		return nil, err
	}
	resp := describeUI(h.awaitAccount(ctx, s))
	resp.Warnings = append(resp.Warnings, warnings...)
	return resp, nil
}

// parseUI returns settings in their stored form; nil for nil.
func parseUI(given *skepv1.UISettings) (*skepv1.UISettings, error) {
	if given == nil {
		return nil, nil
	}
	host, err := hostname.Parse(given.GetHost())
	if err != nil {
		return nil, model.Invalidf("%v", err)
	}
	if routes.Wildcard(host) {
		return nil, model.Invalidf("the name of the web UI cannot be a wildcard: use one such as admin%s", host[1:])
	}
	ui := &skepv1.UISettings{Host: host, HooksOnly: given.GetHooksOnly()}
	for _, text := range given.GetAllow() {
		prefix, err := routes.ParseRange(text)
		if err != nil {
			return nil, model.Invalidf("--allow: %v", err)
		}
		ui.Allow = append(ui.Allow, prefix.String())
	}
	return ui, nil
}

// putUI stores the settings of the web UI, or removes them for nil. Its warnings describe the sessions that have ended.
func (h *Server) putUI(tx *store.Tx, ui *skepv1.UISettings) (warnings []string, err error) {
	settings := routes.Settings().Get(tx.Snapshot())
	if ui != nil {
		if err := checkUI(tx.Snapshot(), ui.GetHost(), tx.Now()); err != nil {
			return nil, err
		}
		if _, err := users.NeedAuthority(tx, h.random, time.Now()); err != nil {
			return nil, err
		}
	}
	if proto.Equal(settings.GetUi(), ui) {
		return nil, nil
	}
	former := settings.GetUi().GetHost()
	for _, host := range []string{former, ui.GetHost()} {
		if host == "" || former == ui.GetHost() {
			continue
		}
		if err := certs.DropKeys(tx, h.random, host); err != nil {
			return nil, err
		}
	}
	if former != "" && former != ui.GetHost() {
		warnings, err = h.endSessions(tx, former)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, hookWarnings(tx.Snapshot(), former)...)
	}
	settings.Ui = ui
	return warnings, routes.Settings().Put(tx, h.random, settings)
}

// endSessions invalidates all that browsers may send to a former name of the web UI, because a service can now route it.
func (h *Server) endSessions(tx *store.Tx, host string) (warnings []string, _ error) {
	ended, revoked, err := signin.EndBrowserSessions(tx, h.random)
	if err != nil {
		return nil, err
	}
	links, err := users.RevokeLinksAt(tx, host)
	if err != nil {
		return nil, err
	}
	if ended > 0 {
		warnings = append(warnings, fmt.Sprintf("the sessions at %s have ended (%d): their users must sign in again", host, ended))
	}
	if len(revoked) > 0 {
		warnings = append(warnings, "there were so many that the certificates of these users were revoked too: "+health.FewOf(revoked))
	}
	if len(links) > 0 {
		warnings = append(warnings, fmt.Sprintf("the links for %s were revoked (%d): %s; create others with `skep ui link add`",
			host, len(links), health.FewOf(links)))
	}
	return warnings, nil
}

// hookWarnings names the stacks whose webhooks are at a former name of the web UI.
func hookWarnings(s *store.Snapshot, host string) []string {
	var stacks []string
	for _, r := range gitsource.Records().List(s, "") {
		if r.GetHookDigest() != "" {
			stacks = append(stacks, r.GetSource().GetStack())
		}
	}
	if len(stacks) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the webhooks at %s no longer work, so these stacks only poll until `skep git hook` creates others: %s",
		host, health.FewOf(stacks))}
}

// checkUI returns why the managers cannot serve the web UI at a name, or nil.
func checkUI(s *store.Snapshot, host string, now time.Time) error {
	settings := routes.Settings().Get(s)
	switch {
	case !settings.GetEnabled():
		return model.Errorf(model.Precondition, "the web UI at a name needs the HTTPS router: run `skep https enable` first")
	case len(routes.RoutingManagers(s)) == 0:
		return model.Errorf(model.Precondition, "the web UI cannot be served: %s", health.NoRoutingManager(settings))
	case host == settings.GetUi().GetHost(): // the routers do not serve what conflicts with it
		return nil
	}
	for service := range s.ServicesAtHost(host) {
		return model.Errorf(model.Exists, "host %s is in use by service %s: choose another name, or remove it there first",
			host, model.NameOf(service))
	}
	advice := fmt.Sprintf("covers %s, and every routing node has its key: choose a deeper name, such as %s", host, routes.DeeperName(host))
	for service := range s.ServicesAtHost(routes.WildcardFor(host)) {
		return model.Errorf(model.Exists, "the certificate for %s of service %s %s", routes.WildcardFor(host), model.NameOf(service), advice)
	}
	for _, site := range routes.SitesOf(s, s.ServicesWithLabel(routes.CertificateLabel)...) {
		if secret := site.CertificateSecret; secret != nil && certs.CheckNotForUI(secret.GetSpec().GetData(), host) != nil {
			return model.Errorf(model.Exists, "the certificate in secret %s of service %s %s. Behind Cloudflare, that name needs "+
				"a DNS record without the proxy; to use the proxy, supply a certificate without the wildcard",
				model.NameOf(secret), site.Name(), advice)
		}
	}
	for _, name := range []string{host, routes.WildcardFor(host)} { // of removed routes
		if expiry := certs.Records().Get(s, name).GetCurrent().GetNotAfter().AsTime(); expiry.After(now) {
			return model.Errorf(model.Precondition, "routing nodes have had the key of a certificate for %s, which is valid until %s: "+
				"choose another name, such as %s", name, expiry.Format(time.DateOnly), routes.DeeperName(host))
		}
	}
	return nil
}

// portWarnings names the services that can answer for the name of the web UI.
func portWarnings(s *store.Snapshot) (warnings []string) {
	for _, port := range ports.OfUI(s) {
		if names := publishers(s, port); len(names) > 0 {
			warnings = append(warnings, fmt.Sprintf("port %s is published by %s, which can obtain a certificate for %s and receive its sessions: "+
				"remove the port there, unless it is a proxy that only admins can change", port, services(names), routes.UIHost(s)))
		}
	}
	return warnings
}

// awaitAccount returns the state once the leader has tried to register the ACME account that the web UI needs, or after
// registrationWait.
func (h *Server) awaitAccount(ctx context.Context, s *store.Snapshot) *store.Snapshot {
	ctx, cancel := context.WithTimeout(ctx, registrationWait)
	defer cancel()
	for awaitsAccount(s) && backoff.Sleep(ctx, 50*time.Millisecond) == nil {
		s = h.state.Unscoped().View()
	}
	return s
}

func awaitsAccount(s *store.Snapshot) bool {
	c, served := routes.ServedUI(routes.Settings().Get(s))
	v := certs.Read(s, c)
	return served && certs.Source(v.Settings, c) == certs.ACME && v.CAA() == "" && v.Account.GetError() == ""
}

func describeUI(s *store.Snapshot) *skepv1.ServeUIResponse {
	settings := routes.Settings().Get(s)
	resp := &skepv1.ServeUIResponse{Ui: settings.GetUi(), Url: routes.UIOrigin(settings), Warnings: health.UIFaults(s)}
	c, served := routes.ServedUI(settings)
	if !served {
		return resp
	}
	resp.Warnings = append(resp.Warnings, portWarnings(s)...)
	for _, n := range routes.RoutingManagers(s) {
		if addr := n.GetStatus().GetAddr(); addr != "" {
			resp.Addresses = append(resp.Addresses, addr)
		}
	}
	slices.Sort(resp.GetAddresses())
	v := certs.Read(s, c)
	resp.Caa, resp.Certificate = v.CAA(), v.Status(s, time.Now())
	return resp
}
