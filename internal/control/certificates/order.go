package certificates

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// routerTimeout bounds the wait for routers before a validation. One that is late may not be the one that is asked.
const routerTimeout = 15 * time.Second

// continueOrder takes the stored order to its end and records the result.
func (h *host) continueOrder(ctx context.Context, v certs.View) error {
	attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	attempt, demand := withRetryAfter(attempt)
	err := h.order(attempt, v)
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	f, doubted := classify(err), rejectsAccount(err)
	if demand.refusal != nil {
		f.RetryAfter = demand.wait
	}
	h.log.Warn("certificate order failed", slog.String("error", certs.Printable(f.Text)))
	_, err = h.edit(ctx, func(current certs.View) {
		current.Failed(f, h.now())
		if doubted && current.Account.GetUrl() == v.Account.GetUrl() {
			current.Account.Url = "" // registering again finds out
		}
	})
	return err
}

// order derives each request from the status that the authority reports, so it can begin at any point.
func (h *host) order(ctx context.Context, v certs.View) error {
	stored, client := v.Record.GetOrder(), h.authority.client
	if stored.GetAccount() != v.Account.GetUrl() {
		_, err := h.edit(ctx, func(v certs.View) { v.Record.Order = nil })
		return err
	}
	account, err := h.authority.account(stored.GetAccount())
	if err != nil {
		return err
	}
	url := stored.GetUrl()
	if url == "" {
		url, err = h.placeOrder(ctx, account, v.Record.GetCurrent())
		if err != nil {
			return err
		}
	}
	last := ""
	for polls := backoff.New(backoff.Policy{First: time.Second, Max: time.Minute}); ; {
		order, err := client.GetOrder(ctx, account, acme.Order{Location: url})
		if err != nil {
			return err
		}
		if order.Status == last {
			if err := polls.Wait(ctx); err != nil {
				return fmt.Errorf("the order is still %s: %w", last, err)
			}
		}
		switch last = order.Status; order.Status {
		case acme.StatusPending:
			err = h.authorize(ctx, account, order)
		case acme.StatusReady:
			err = h.finalize(ctx, account, order, stored.GetKey())
		case acme.StatusProcessing:
		case acme.StatusValid:
			chains, err := client.GetCertificateChain(ctx, account, order.Certificate)
			if err != nil {
				return err
			}
			return h.obtained(ctx, chains[0].ChainPEM, stored.GetKey())
		default:
			return h.whyInvalid(ctx, account, order)
		}
		if err != nil {
			return err
		}
	}
}

// placeOrder creates an order at the authority, and stores and returns its URL.
func (h *host) placeOrder(ctx context.Context, account acme.Account, current *skepv1.HostCertificate_Issued) (string, error) {
	client := h.authority.client
	directory, err := client.GetDirectory(ctx)
	if err != nil {
		return "", err
	}
	request := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: h.claim.Host}}, Profile: h.settings.GetProfile()}
	if chain, err := pki.ParseCerts(current.GetChain()); err == nil && directory.RenewalInfo != "" && current.GetIssuer() == client.Directory {
		request.Replaces, _ = acme.ARIUniqueIdentifier(chain[0]) // optional
	}
	order, err := client.NewOrder(ctx, account, request)
	if err != nil && request.Replaces != "" && refusesReplacement(err) {
		request.Replaces = ""
		order, err = client.NewOrder(ctx, account, request)
	}
	if err != nil {
		return "", err
	}
	if order.Location == "" {
		return "", errors.New("the authority's response to the order has no Location header")
	}
	_, err = h.editOrder(ctx, func(_ certs.View, o *skepv1.HostCertificate_Order) { o.Url = order.Location })
	return order.Location, err
}

// editOrder is edit for the order in progress. It returns the raft index of the change.
func (h *host) editOrder(ctx context.Context, change func(certs.View, *skepv1.HostCertificate_Order)) (uint64, error) {
	s, err := h.edit(ctx, func(v certs.View) {
		if o := v.Record.GetOrder(); o != nil {
			change(v, o)
		}
	})
	if err != nil {
		return 0, err
	}
	return s.Index(), nil
}

// authorize answers the challenges of a pending order, and waits for their validation.
func (h *host) authorize(ctx context.Context, account acme.Account, order acme.Order) error {
	client := h.authority.client
	for _, url := range order.Authorizations {
		authz, err := client.GetAuthorization(ctx, account, url)
		if err != nil {
			return err
		}
		if authz.Status == acme.StatusPending && !slices.ContainsFunc(authz.Challenges, func(c acme.Challenge) bool {
			return c.Status == acme.StatusProcessing
		}) {
			challenge, err := h.prepare(ctx, authz.Challenges)
			if err != nil {
				return err
			}
			if _, err := client.InitiateChallenge(ctx, account, challenge); err != nil {
				return err
			}
		}
		authz, err = client.PollAuthorization(ctx, account, authz)
		if err != nil {
			if authz.Status != acme.StatusPending {
				return h.whyInvalid(ctx, account, order)
			}
			for _, c := range authz.Challenges {
				if c.Error != nil { // some authorities, such as step-ca, leave a failed challenge pending
					return problemFailure(certs.Invalid, *c.Error)
				}
			}
			return err
		}
	}
	return nil
}

// prepare chooses one of the offered challenges, and returns it once its response can be found.
func (h *host) prepare(ctx context.Context, offered []acme.Challenge) (acme.Challenge, error) {
	v := h.view()
	usable := v.Challenges()
	if chosen := v.Record.GetOrder().GetChallenge(); slices.Contains(usable, chosen) {
		usable = append([]string{chosen}, usable...)
	}
	var types []string
	for _, c := range offered {
		types = append(types, c.Type)
	}
	i := slices.IndexFunc(usable, func(t string) bool { return slices.Contains(types, t) })
	if i < 0 {
		return acme.Challenge{}, &failureError{Outcome: certs.Rejected, Text: "the authority offers only the challenges " +
			strings.Join(types, ", ") + "; for dns-01, an admin must run `skep https enable` with --dns-server or --dns-job"}
	}
	challenge := offered[slices.Index(types, usable[i])]
	var chain, key []byte
	token := ""
	switch challenge.Type {
	case certs.HTTP01:
		token = challenge.Token
	case certs.TLSALPN01:
		var err error
		chain, key, err = certs.ALPNResponse(rand.Reader, h.claim.Host, challenge.KeyAuthorization, h.now())
		if err != nil {
			return challenge, err
		}
	}
	index, err := h.editOrder(ctx, func(_ certs.View, o *skepv1.HostCertificate_Order) {
		o.Challenge, o.Token, o.AlpnChain, o.AlpnKey = challenge.Type, token, chain, key
	})
	if err != nil {
		return challenge, err
	}
	if challenge.Type == certs.DNS01 {
		return challenge, h.publishTXT(ctx, challenge.DNS01KeyAuthorization())
	}
	wait, cancel := context.WithTimeout(ctx, routerTimeout)
	defer cancel()
	if err := h.controller.cfg.AwaitRouters(wait, index); err != nil && ctx.Err() == nil {
		h.log.Warn("not all routers have confirmed the challenge", slog.String("challenge", challenge.Type))
	}
	return challenge, ctx.Err()
}

func (h *host) finalize(ctx context.Context, account acme.Account, order acme.Order, keyPEM []byte) error {
	key, err := pki.ParseKey(keyPEM)
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{h.claim.Host}}, key)
	if err != nil {
		return fmt.Errorf("create certificate request: %w", err)
	}
	// A previous leader may have finalized the order meanwhile. The caller reads its status again.
	order, err = h.authority.client.FinalizeOrder(ctx, account, order, csr)
	if order.Status == acme.StatusInvalid {
		return nil
	}
	return err
}

// whyInvalid returns the failure of an order that cannot be completed.
func (h *host) whyInvalid(ctx context.Context, account acme.Account, order acme.Order) error {
	for _, url := range order.Authorizations {
		authz, err := h.authority.client.GetAuthorization(ctx, account, url)
		if err != nil {
			return err
		}
		for _, c := range authz.Challenges {
			if c.Error != nil && authz.Status == acme.StatusInvalid {
				return problemFailure(certs.Invalid, *c.Error)
			}
		}
		if authz.Status == acme.StatusInvalid {
			return &failureError{Outcome: certs.Invalid, Text: "the validation failed, and the authority gives no reason"}
		}
	}
	if order.Error != nil {
		return problemFailure(certs.Rejected, *order.Error)
	}
	return &failureError{Outcome: certs.Abandoned, Text: "the order expired, or the authority withdrew it"}
}

// askWindow asks the authority when to renew the current certificate. Without an answer, the stored time stands.
func (h *host) askWindow(ctx context.Context, v certs.View) error {
	chain, err := pki.ParseCerts(v.Record.GetCurrent().GetChain())
	if err != nil {
		return err
	}
	attempt, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	attempt, demand := withRetryAfter(attempt)
	info, err := h.authority.client.GetRenewalInfo(attempt, chain[0])
	if err != nil && !errors.Is(err, acme.ErrUnsupported) {
		h.log.Debug("no renewal information", slog.Any("error", err))
	}
	w := certs.Window{Start: info.SuggestedWindow.Start, End: info.SuggestedWindow.End, Selected: info.SelectedTime, RetryAfter: demand.wait}
	_, err = h.edit(ctx, func(v certs.View) { v.Suggested(w, h.now()) })
	return err
}
