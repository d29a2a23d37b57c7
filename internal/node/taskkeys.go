package node

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// taskKeys are the keys that the agent and the engine share. The agent discards the older ones, which must wait for a
// later start if the engine still needs them.
type taskKeys struct {
	agent.Keys

	engineNeedsOld bool // set before the agent runs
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
	if k.engineNeedsOld {
		return nil
	}
	return k.Keys.ForgetOldTaskKey()
}
