package node

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/pki"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/unlock"
)

// Bounds of the backoff between requests for the unlock key.
const (
	providerPause    = time.Second
	providerMaxPause = time.Minute
)

// unlockBy unlocks a manager that starts locked by calling ask until it succeeds or an
// administrator unlocks the manager first. It gives up on [errNobody].
func (s *membership) unlockBy(ctx context.Context, who string, ask func(context.Context) error) error {
	tries := backoff.New(backoff.Policy{First: providerPause, Max: providerMaxPause})
	for s.Status().LocalNodeState == swarm.LocalNodeStateLocked {
		err := ask(ctx)
		if err == nil || errors.Is(err, errNobody) || ctx.Err() != nil {
			return nil //nolint:nilerr // done, or asked to stop
		}
		pause := tries.Next()
		s.cfg.Log.Warn("cannot unlock this manager, trying again", slog.String("asked", who), slog.Duration("pause", pause), slog.Any("error", err))
		if backoff.Sleep(ctx, pause) != nil {
			return nil //nolint:nilerr // asked to stop
		}
	}
	return nil
}

// errNobody reports that there is no source for the unlock key.
var errNobody = errors.New("nobody to ask for the key")

// unlockByProvider unlocks a manager that starts locked with the key that a provider has.
func (s *membership) unlockByProvider(ctx context.Context, p unlock.Provider) error {
	return s.unlockBy(ctx, p.String(), func(ctx context.Context) error { return s.askProvider(ctx, p) })
}

func (s *membership) askProvider(ctx context.Context, p unlock.Provider) error {
	peeked, err := keystore.Peek(filepath.Join(s.dir, "certificates"), nil)
	if err != nil {
		return err
	}
	certs, err := pki.ParseCerts(peeked.ChainPEM)
	if err != nil {
		return err
	}
	if len(certs[0].Subject.Organization) == 0 {
		return errors.New("the node's certificate names no swarm")
	}
	kek, err := p.Key(ctx, unlock.Request{
		ClusterID: certs[0].Subject.Organization[0], NodeID: certs[0].Subject.CommonName, KEKVersion: peeked.KEKVersion,
	})
	if err != nil {
		return err
	}
	return s.Unlock(ctx, swarm.UnlockRequest{UnlockKey: pki.EncodeUnlockKey(kek)})
}
