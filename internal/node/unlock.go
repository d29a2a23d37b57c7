package node

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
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
		if err == nil || errors.Is(err, errNoKeySource) || ctx.Err() != nil {
			return nil //nolint:nilerr // done, or asked to stop
		}
		pause := tries.Next()
		s.cfg.Log.Warn("cannot unlock this manager, trying again", slog.String("asked", who),
			slog.Duration("pause", pause), slog.Any("error", err))
		if backoff.Sleep(ctx, pause) != nil {
			return nil //nolint:nilerr // asked to stop
		}
	}
	return nil
}

// errNoKeySource reports that there is no source for the unlock key.
var errNoKeySource = errors.New("no source for the unlock key")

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

// Unlock implements dockerapi.Swarm.
func (s *membership) Unlock(ctx context.Context, req swarm.UnlockRequest) error {
	end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	s.mu.Lock()
	state := s.state
	s.mu.Unlock()
	if state != swarm.LocalNodeStateLocked {
		return model.Errorf(model.Conflict, "swarm is not locked")
	}
	kek, err := pki.ParseUnlockKey(req.UnlockKey)
	if err != nil {
		return err
	}
	m, err := s.load(ctx, kek)
	if err != nil {
		return err
	}
	s.start(m)
	s.cfg.Log.Info("swarm unlocked", slog.String("node_id", m.creds.NodeID()))
	// The others may still be locked, so that there is no leader to wait for.
	wait, cancel := context.WithTimeout(ctx, unlockTimeout)
	defer cancel()
	if err := s.active(wait, m); err != nil && wait.Err() == nil {
		return err
	}
	return nil
}

// UnlockKey implements dockerapi.Swarm.
func (s *membership) UnlockKey(ctx context.Context) (string, error) {
	role, err := s.role()
	if err != nil {
		return "", err
	}
	resp, err := api.NewCAClient(role.route()).GetUnlockKey(ctx, new(api.GetUnlockKeyRequest))
	if err != nil {
		return "", err
	}
	return pki.EncodeUnlockKey(resp.GetUnlockKey()), nil
}
