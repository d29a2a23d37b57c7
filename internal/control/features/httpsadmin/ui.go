package httpsadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/core/certs"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/hostname"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/users"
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
	if ui != nil {
		featurelevel.Await(ctx, h.state.Unscoped(), feature.LevelSafeguards)
	}
	var warnings []string
	s, err := h.state.Commit(ctx, func(tx *store.Tx) error {
		warnings = formerCertificates(tx.Snapshot(), ui.GetHost())
		return h.putUI(tx, ui)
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

func (h *Server) putUI(tx *store.Tx, ui *skepv1.UISettings) error {
	settings := routes.Settings().Get(tx.Snapshot())
	if ui != nil {
		if err := checkUI(tx.Snapshot(), ui.GetHost()); err != nil {
			return err
		}
		if _, err := users.NeedAuthority(tx, h.random, time.Now()); err != nil {
			return err
		}
	}
	if proto.Equal(settings.GetUi(), ui) {
		return nil
	}
	former := settings.GetUi().GetHost()
	for _, host := range []string{former, ui.GetHost()} {
		if host == "" || former == ui.GetHost() {
			continue
		}
		if err := certs.DropKeys(tx, h.random, host); err != nil {
			return err
		}
	}
	settings.Ui = ui
	return routes.Settings().Put(tx, h.random, settings)
}

// checkUI returns why the managers cannot serve the web UI at a name, or nil.
func checkUI(s *store.Snapshot, host string) error {
	if err := featurelevel.Require(s, feature.LevelSafeguards, "serving the web UI at a name"); err != nil {
		return err
	}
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
			return model.Errorf(model.Exists, "the certificate in secret %s of service %s %s", model.NameOf(secret), site.Name(), advice)
		}
	}
	return nil
}

// formerCertificates warns of certificates of removed routes that are still valid for a new name of the web UI.
func formerCertificates(s *store.Snapshot, host string) (warnings []string) {
	if host == "" || host == routes.UIHost(s) {
		return nil
	}
	for _, name := range []string{host, routes.WildcardFor(host)} {
		if expiry := certs.Records().Get(s, name).GetCurrent().GetNotAfter().AsTime(); expiry.After(time.Now()) {
			warnings = append(warnings, fmt.Sprintf("routing nodes have had the key of a certificate for %s, which is valid until %s: "+
				"if you do not trust them all, choose another name", name, expiry.Format(time.DateOnly)))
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
