package certificates

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/mholt/acmez/v3/acme"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/certs"
	"github.com/skep-dev/skep/internal/core/pki"
	"github.com/skep-dev/skep/internal/core/store"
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
			if account.Error = ""; err != nil {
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

// register creates the account, or finds the one that its key already has.
func (a *authority) register(ctx context.Context) error {
	stored := certs.Account().Get(a.controller.cfg.State.View())
	email := a.settings.GetEmail()
	if stored.GetUrl() != "" && stored.GetDirectory() == a.settings.GetDirectory() && stored.GetEmail() == email {
		return nil
	}
	account, err := a.account("")
	if err != nil {
		return err
	}
	thumbprint, err := account.Thumbprint()
	if err != nil {
		return err
	}
	var contact []string
	if email != "" {
		contact = []string{"mailto:" + email}
	}
	account.TermsOfServiceAgreed, account.Contact = true, contact
	if id := a.settings.GetEabKeyId(); id != "" {
		eab := acme.EAB{KeyID: id, MACKey: base64.RawURLEncoding.EncodeToString(a.keys.GetEabKey())}
		if err := account.SetExternalAccountBinding(ctx, a.client, eab); err != nil {
			return err
		}
	}
	if account, err = a.client.NewAccount(ctx, account); err != nil {
		return err
	}
	if account.Location == "" {
		return errors.New("the response has no Location header")
	}
	if stored.GetUrl() == account.Location && email != "" { // an existing account keeps its contact
		update := acme.Account{PrivateKey: account.PrivateKey, Location: account.Location, Contact: contact}
		if _, err := a.client.UpdateAccount(ctx, update); err != nil {
			return err
		}
	}
	a.store(ctx, func(s *skepv1.ACMEAccount) {
		s.Url, s.Email, s.Thumbprint, s.Error = account.Location, email, thumbprint, ""
	})
	a.controller.cfg.Log.Info("ACME account registered", slog.String("account", account.Location))
	return nil
}

// account returns the swarm's account with a URL, for requests.
func (a *authority) account(url string) (acme.Account, error) {
	key, err := pki.ParseKey(a.keys.GetAccountKey())
	return acme.Account{PrivateKey: key, Location: url}, err
}

// store changes the account's record, unless ctx ends first.
func (a *authority) store(ctx context.Context, change func(*skepv1.ACMEAccount)) {
	_, _ = a.controller.update(ctx, func(tx *store.Tx) error { // fails only when ctx has ended
		before := certs.Account().Get(tx.Snapshot())
		account := proto.CloneOf(before)
		if before.GetDirectory() != a.settings.GetDirectory() {
			account = &skepv1.ACMEAccount{Directory: a.settings.GetDirectory(), Orders: before.GetOrders()}
		}
		if change(account); proto.Equal(before, account) {
			return nil
		}
		return certs.Account().Put(tx, rand.Reader, account)
	})
}
