package node

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// taskKeys are the keys that the agent, the engine and the usage history share. The agent discards the older ones, which
// must wait for a later start if the others still need them.
type taskKeys struct {
	agent.Keys

	engineNeedsOld, historyNeedsOld bool // set before the agent runs
}

// unseal gives the keys to an engine.
func (k *taskKeys) unseal(ctx context.Context, engine runtime.Sealer) error {
	err := engine.Unseal(ctx, k.Keys)
	k.engineNeedsOld = errors.Is(err, runtime.ErrNotResealed)
	if k.engineNeedsOld {
		return nil // a full disk or a frozen runtime must not stop the agent
	}
	return err
}

// ForgetOldTaskKey implements agent.Keys.
func (k *taskKeys) ForgetOldTaskKey() error {
	if k.engineNeedsOld || k.historyNeedsOld {
		return nil
	}
	return k.Keys.ForgetOldTaskKey()
}
