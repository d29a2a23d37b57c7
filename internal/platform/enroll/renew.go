package enroll

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// settle is the delay that coalesces renewal requests arriving together.
	settle = 500 * time.Millisecond
	// lookEvery is how often the wall clock is checked for a due renewal, because timers stop while the host is
	// suspended and the clock may be changed.
	lookEvery = 5 * time.Minute
	// returnLimit caps the retry delay for a node whose certificate has expired and that cannot work without one.
	returnLimit = time.Minute
)

// dueAgain and forcedAgain are the retry policies for scheduled and forced renewals. A scheduled renewal has weeks
// to succeed and many nodes attempt it together; a forced one has a caller waiting.
func dueAgain() backoff.Policy { return backoff.Policy{First: 5 * time.Second, Max: time.Hour} }

func forcedAgain() backoff.Policy {
	return backoff.Policy{First: time.Second, Max: 30 * time.Second, Growth: 1.5}
}

// Renewer renews a node's certificate before it expires.
type Renewer struct {
	Credentials *wire.Credentials
	// Connect connects to a manager with the current certificate; done releases the connection.
	Connect func(ctx context.Context) (conn grpc.ClientConnInterface, done func(), err error)
	// Return obtains a new identity after the certificate has expired. A Denied error stops the Renewer, because the
	// node is no longer a member of the swarm. If Return is nil or ok is false, the normal renewal through Connect is
	// used.
	Return func(ctx context.Context) (id keystore.Identity, ok bool, err error)
	// Save makes a new identity durable and active.
	Save func(ctx context.Context, id keystore.Identity) error
	Log  *slog.Logger

	// force carries the role that the new certificate must have, or "" for any.
	force chan string
}

// NewRenewer returns a Renewer that does nothing before Run. All fields must be set.
func NewRenewer(r Renewer) *Renewer {
	r.force = make(chan string, 1)
	return &r
}

// Force requests an immediate renewal. role is the role that the new certificate must have: pki.ManagerRole,
// pki.WorkerRole, or "" for any. A later call replaces a request that has not started.
func (r *Renewer) Force(role string) {
	for {
		select {
		case r.force <- role:
			return
		default:
		}
		select {
		case <-r.force:
		default:
		}
	}
}

// Run renews until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	for least := time.Duration(0); ; least = lookEvery { // with a wrong clock, every new one may be due
		at, err := pki.RenewAt(r.Credentials.Current().Leaf, rand.Reader)
		if err != nil {
			return wrap("plan renewal", err)
		}
		role, again := "", dueAgain()
		demanded, err := r.await(ctx, at, least)
		if err != nil {
			return nil //nolint:nilerr // ended, as asked
		}
		if demanded != nil {
			role, again = *demanded, forcedAgain()
			if backoff.Sleep(ctx, settle) != nil {
				return nil //nolint:nilerr // ended, as asked
			}
			select {
			case role = <-r.force:
			default:
			}
		}
		err = r.repeat(ctx, role, again)
		if errors.Is(err, errNotTaken) {
			return err
		}
		if err != nil {
			return nil //nolint:nilerr // else only ctx ends the repetition
		}
	}
}

// await waits until a renewal is due by the node's clock, but no less than least, or until one is forced. For a
// forced renewal it returns the required role.
func (r *Renewer) await(ctx context.Context, at time.Time, least time.Duration) (demanded *string, err error) {
	for ; ; least = 0 {
		left := max(at.Sub(r.Credentials.Now()), least)
		if left <= 0 {
			return nil, nil //nolint:nilnil // due, and not asked for
		}
		timer := time.NewTimer(min(left, lookEvery))
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil, ctx.Err()
		case role := <-r.force:
			timer.Stop()
			return &role, nil
		case <-timer.C:
		}
	}
}

// repeat retries the renewal with backoff until it succeeds. A new Force call replaces role.
func (r *Renewer) repeat(ctx context.Context, role string, again backoff.Policy) error {
	tries := backoff.New(again)
	for {
		err := r.renew(ctx, role)
		if err == nil {
			return nil
		}
		if errors.Is(err, errNotTaken) {
			return err
		}
		wait := tries.Next()
		if r.expired() {
			wait = min(wait, returnLimit)
		}
		r.Log.Warn("certificate not renewed, trying again", slog.Any("error", err), slog.Duration("wait", wait))
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		case role = <-r.force:
			timer.Stop()
			tries.Reset()
		case <-timer.C:
		}
	}
}

func (r *Renewer) renew(ctx context.Context, role string) error {
	if returned, err := r.comeBack(ctx); returned || err != nil {
		return err
	}
	conn, done, err := r.Connect(ctx)
	if err != nil {
		return err
	}
	defer done()
	key, chain, err := request(ctx, conn, r.Credentials, new(api.IssueNodeCertificateRequest), role)
	if err != nil {
		return err
	}
	// The root may have been replaced meanwhile.
	return r.save(ctx, keystore.Identity{RootPEM: r.Credentials.Current().Root.CertPEM, ChainPEM: chain, Key: key})
}

// comeBack replaces an expired certificate using Return. returned is false if the certificate has not expired or
// Return does not apply.
func (r *Renewer) comeBack(ctx context.Context) (returned bool, err error) {
	if r.Return == nil || !r.expired() {
		return false, nil
	}
	id, ok, err := r.Return(ctx)
	switch {
	case model.KindOf(err) == model.Denied:
		return false, fmt.Errorf("%w: %w", errNotTaken, err)
	case err != nil || !ok:
		return false, err
	default:
		return true, r.save(ctx, id)
	}
}

func (r *Renewer) expired() bool {
	return r.Credentials.Now().After(r.Credentials.Current().Leaf.NotAfter)
}

// errNotTaken means that the swarm refused to readmit this node.
var errNotTaken = model.Errorf(model.Denied, "Swarm certificates have expired. To replace them, leave the swarm and join again.")

func (r *Renewer) save(ctx context.Context, id keystore.Identity) error {
	if err := r.Save(ctx, id); err != nil {
		return err
	}
	r.Log.Info("certificate renewed", slog.String("node_id", r.Credentials.NodeID()), slog.String("role", r.Credentials.Role()))
	return nil
}
