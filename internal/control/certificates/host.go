package certificates

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// maxSleep bounds a wait, so that a corrected clock takes effect.
const maxSleep = time.Hour

// errOutdated means that the settings or the keys have changed since a goroutine started. It is about to stop.
var errOutdated = errors.New("the settings or the keys have changed")

// host runs the steps for one host name.
type host struct {
	routine

	controller *Controller
	claim      routes.ServedHost
	settings   *skepv1.ACMESettings
	keys       *skepv1.HTTPSKeys
	authority  *authority // nil unless the host needs ACME
	resolver   resolver
	log        *slog.Logger
}

func newHost(c *Controller, claim routes.ServedHost, settings *skepv1.ACMESettings, keys *skepv1.HTTPSKeys) *host {
	return &host{
		controller: c, claim: claim, settings: settings, keys: keys, log: c.cfg.Log.With(slog.String("host", claim.Host)),
		resolver: resolver{server: settings.GetResolver(), send: c.cfg.Exchange},
	}
}

func (h *host) now() time.Time {
	if h.authority != nil {
		return h.authority.transport.now()
	}
	return h.controller.cfg.Clock()
}

func (h *host) view() certs.View { return certs.Read(h.controller.cfg.State.View(), h.claim) }

// edit changes the host's records and returns the state that has the change. It fails only when ctx has ended. An
// outdated goroutine changes nothing: it would sign the orders of a new account with the former key, for example, or
// store a key of the web UI for a host that a service may now route.
func (h *host) edit(ctx context.Context, change func(certs.View)) (*store.Snapshot, error) {
	return h.controller.update(ctx, func(tx *store.Tx) error {
		settings := routes.Settings().Get(tx.Snapshot())
		isUI := settings.GetUi().GetHost() == h.claim.Host
		if isUI != h.claim.UI || !proto.Equal(settings.GetAcme(), h.settings) || !proto.Equal(certs.Keys().Get(tx.Snapshot()), h.keys) {
			return errOutdated
		}
		return certs.Edit(tx, rand.Reader, h.claim, change)
	})
}

func (h *host) run(ctx context.Context) {
	if !h.claim.Used() {
		h.retire(ctx)
		return
	}
	if _, err := h.edit(ctx, func(v certs.View) { v.Record.UnusedDays = 0 }); err != nil {
		return
	}
	if h.authority != nil {
		select {
		case <-h.authority.ready:
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil {
		if err := h.step(ctx); err != nil && ctx.Err() == nil {
			h.log.Error("cannot obtain a certificate", slog.Any("error", err))
			_ = backoff.Sleep(ctx, time.Minute) // the loop checks ctx
		}
	}
}

// step runs the next step. Failures of the authority are recorded, not returned.
func (h *host) step(ctx context.Context) error {
	v := h.view()
	switch plan := v.Next(h.now()); plan.Step {
	case certs.SignLocally:
		chain, key, err := certs.IssueLocal(rand.Reader, h.keys, h.claim.Host, h.now())
		if err != nil {
			return err
		}
		return h.obtained(ctx, chain, key)
	case certs.BeginOrder:
		return h.begin(ctx, v)
	case certs.ContinueOrder:
		return h.continueOrder(ctx, v)
	case certs.AskWindow:
		return h.askWindow(ctx, v)
	case certs.RemoveTXT:
		return h.removeTXT(ctx, v.Record.GetTxt())
	case certs.Wait:
		wait := maxSleep
		if !plan.Wake.IsZero() {
			wait = min(wait, plan.Wake.Sub(h.now()))
		}
		if plan.Poll == 0 || plan.Poll >= wait {
			h.sleep(ctx, wait)
		} else if h.sleep(ctx, plan.Poll) {
			return h.lookUp(ctx, v)
		}
	}
	return nil
}

func (h *host) begin(ctx context.Context, v certs.View) error {
	if err := h.lookUp(ctx, v); err != nil {
		return err
	}
	key, err := pki.NewKey(rand.Reader)
	if err != nil {
		return err
	}
	encoded, err := pki.EncodeKey(key)
	if err != nil {
		return err
	}
	_, err = h.edit(ctx, func(v certs.View) { v.Begin(encoded, h.now()) })
	return err
}

// lookUp records what DNS says about the host. The result only advises, so a resolver that fails is ignored.
func (h *host) lookUp(ctx context.Context, v certs.View) error {
	lookups, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var addresses []string
	if !routes.Wildcard(h.claim.Host) {
		var err error
		addresses, err = h.resolver.addresses(lookups, h.claim.Host)
		if err != nil {
			h.log.Debug("host not looked up", slog.Any("error", err))
			return nil
		}
	}
	caaDomain := ""
	if directory, err := h.authority.client.GetDirectory(lookups); err == nil && directory.Meta != nil {
		caaDomain = h.resolver.excludingCAA(lookups, h.claim.Host, directory.Meta.CAAIdentities)
	}
	if known := v.Record.GetLookup(); known != nil && slices.Equal(known.GetAddresses(), addresses) && known.GetCaaDomain() == caaDomain {
		return nil
	}
	_, err := h.edit(ctx, func(v certs.View) { v.Resolved(addresses, caaDomain, h.now()) })
	return err
}

// obtained stores a new certificate.
func (h *host) obtained(ctx context.Context, chain, key []byte) error {
	var unusable error
	if _, err := h.edit(ctx, func(v certs.View) { unusable = v.Obtained(chain, key, h.now()) }); err != nil {
		return err
	}
	if unusable != nil {
		return &failureError{Outcome: certs.Rejected, Text: unusable.Error()}
	}
	h.log.Info("certificate obtained", slog.Time("not_after", h.view().Record.GetCurrent().GetNotAfter().AsTime()))
	h.removeJobs(ctx)
	return nil
}

// retire ends the order of a host without a route, and removes its record after the retention period. It counts days
// instead of comparing times, because no authority's clock may be at hand.
func (h *host) retire(ctx context.Context) {
	if _, err := h.edit(ctx, func(v certs.View) { v.Record.Order = nil }); err != nil {
		return
	}
	if txt := h.view().Record.GetTxt(); txt != nil && h.removeTXT(ctx, txt) != nil {
		return
	}
	h.removeJobs(ctx)
	for h.view().Retained(h.now()) {
		if backoff.Sleep(ctx, 24*time.Hour) != nil {
			return
		}
		if _, err := h.edit(ctx, func(v certs.View) { v.Record.UnusedDays++ }); err != nil {
			return
		}
	}
	_, _ = h.controller.update(ctx, func(tx *store.Tx) error { return certs.Remove(tx, h.claim.Host) }) // fails only when ctx has ended
}
