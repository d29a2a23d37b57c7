package volumemover

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxNamedDamage is how many damaged files the refusal of a failover names.
const maxNamedDamage = 10

// startVerified is Start for a transfer from a standby copy, once that is verified. The response has the result.
func (m *Mover) startVerified(
	ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, acceptDamage, dryRun bool,
) (*skepv1.VolumeTransfer, error) {
	if err := m.checkBeforeVerifying(ctx, s, proto.CloneOf(t), dryRun); err != nil {
		return nil, err
	}
	verification, err := m.verifyStandby(ctx, t, acceptDamage)
	if err != nil {
		return nil, err
	}
	started, err := m.Start(ctx, s, t, "", dryRun)
	if err != nil {
		return nil, err
	}
	started.Verification = verification
	return started, nil
}

// checkBeforeVerifying returns the refusals that are quick to find. It changes t.
func (m *Mover) checkBeforeVerifying(ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, dryRun bool) error {
	if _, err := m.Start(ctx, s, t, "", true); err != nil || dryRun {
		return err
	}
	return transfers.Begin(store.Begin(s.Whole(), s.Index()+1, m.cfg.Clock()), m.cfg.Random, t) // it is never committed
}

// verifyStandby has the target node of a failover verify its copy. Unless acceptDamage is set, it fails if the node finds
// damage or does not finish. A copy without checksums is accepted.
func (m *Mover) verifyStandby(ctx context.Context, t *skepv1.VolumeTransfer, acceptDamage bool) (*skepv1.StandbyVerification, error) {
	reply, err := m.call(ctx, t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_DESCRIBE_STANDBY, Transfer: t, Verify: true})
	switch found := reply.GetVerification(); {
	case err != nil && acceptDamage:
		return &skepv1.StandbyVerification{Error: err.Error()}, nil // a failing disk must not prevent the attempt
	case err != nil:
		return nil, fmt.Errorf("verify the standby copy of %s: %w; if that keeps failing, add --accept-damage to use it unverified",
			volumes.SlotName(t.GetSlots()[0]), err)
	case len(found.GetDamaged()) > 0 && !acceptDamage:
		return nil, model.Errorf(model.Precondition, "the standby copy of %s on node %s is damaged in %s: bring back the data on node %s, "+
			"restore a backup if there is one, or add --accept-damage to use the copy as it is",
			volumes.SlotName(t.GetSlots()[0]), t.GetTo(), nameDamage(found.GetDamaged()), t.GetFrom())
	default:
		return found, nil
	}
}

func nameDamage(files []string) string {
	var named []string
	for _, file := range files[:min(len(files), maxNamedDamage)] {
		named = append(named, fmt.Sprintf("%.200q", file))
	}
	if more := len(files) - len(named); more > 0 {
		return fmt.Sprintf("%s and at least %d more", strings.Join(named, ", "), more)
	}
	return strings.Join(named, ", ")
}
