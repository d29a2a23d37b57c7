package certificates

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/mholt/acmez/v3/acme"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	// clockInterval is how often the authority's clock is read. Elapsed time is wrong after a host was suspended.
	clockInterval = 6 * time.Hour
	// attemptTimeout bounds one attempt at an order or a registration.
	attemptTimeout = 15 * time.Minute
)

// authority is the connection to an ACME authority. Its goroutine keeps the account registered.
type authority struct {
	routine

	controller *Controller
	settings   *skepv1.ACMESettings
	keys       *skepv1.HTTPSKeys
	transport  *transport
	client     *acme.Client
	// ready is closed once the authority's time is known.
	ready chan struct{}
}

func newAuthority(c *Controller, settings *skepv1.ACMESettings, keys *skepv1.HTTPSKeys) *authority {
	t := newTransport(c.cfg, settings.GetRoot())
	return &authority{
		controller: c, settings: settings, keys: keys, transport: t, ready: make(chan struct{}),
		client: &acme.Client{
			Directory: settings.GetDirectory(), HTTPClient: &http.Client{Transport: t, Timeout: time.Minute}, UserAgent: "Skep",
			PollInterval: time.Second,
		},
	}
}

func (a *authority) run(ctx context.Context) {
	defer a.client.HTTPClient.CloseIdleConnections()
	retries := backoff.New(backoff.Policy{First: 5 * time.Second, Max: 15 * time.Minute})
	for ctx.Err() == nil {
		attempt, demand := withRetryAfter(ctx)
		err := a.connect(attempt)
		if ctx.Err() != nil {
			return
		}
		a.store(ctx, func(account *skepv1.ACMEAccount) {
			account.Error = ""
			if err != nil {
				account.Error = certs.Printable(err.Error())
			}
		})
		if err != nil {
			a.controller.cfg.Log.Warn("ACME authority not usable", slog.String("directory", a.settings.GetDirectory()), slog.Any("error", err))
			if backoff.Sleep(ctx, min(demand.wait, 24*time.Hour)) == nil {
				a.sleep(ctx, retries.Next())
			}
			continue
		}
		retries.Reset()
		for next := time.Now().Add(clockInterval); !a.sleep(ctx, time.Until(next)) && ctx.Err() == nil; {
			if certs.Account().Get(a.controller.cfg.State.View()).GetUrl() == "" {
				break // the authority has lost the account
			}
		}
	}
}

// connect reads the authority's clock and registers the account if necessary.
func (a *authority) connect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if err := a.readClock(ctx); err != nil {
		return fmt.Errorf("cannot reach the authority at %s: %s", a.settings.GetDirectory(), describe(err))
	}
	offset := a.transport.now().Round(0).Sub(a.controller.cfg.Clock().Round(0))
	a.store(ctx, func(account *skepv1.ACMEAccount) {
		if (offset - account.GetClockOffset().AsDuration()).Abs() > 5*time.Second {
			account.ClockOffset = durationpb.New(offset)
		}
	})
	select {
	case <-a.ready:
	default:
		close(a.ready)
	}
	if err := a.register(ctx); err != nil {
		hint := ""
		if problem, _ := errors.AsType[acme.Problem](err); problem.Type == acme.ProblemTypeExternalAccountRequired {
			hint = "; pass its credentials to `skep https enable --eab`"
		} else if a.settings.GetEabKeyId() != "" && rejectsAccount(err) {
			hint = "; if the external account can be used only once, pass another to `skep https enable --eab`"
		}
		if a.keys.GetChange() == skepv1.HTTPSKeys_CHANGE_ROLLOVER {
			return fmt.Errorf("cannot change the account's key at %s: %s%s", a.settings.GetDirectory(), describe(err), hint)
		}
		return fmt.Errorf("cannot register an account at %s: %s%s", a.settings.GetDirectory(), describe(err), hint)
	}
	return nil
}

// readClock requests the directory, which the client would answer from its cache, for the Date header.
func (a *authority) readClock(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, a.settings.GetDirectory(), nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", a.client.UserAgent)
	resp, err := a.client.HTTPClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close() //nolint:errcheck // only read
	if resp.StatusCode != http.StatusOK {
		return errors.New("it answers with HTTP " + resp.Status)
	}
	return nil
}
