package node

import (
	"context"
	"errors"
	"testing"

	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

type failingSealer struct{ err error }

func (s failingSealer) Unseal(context.Context, runtime.Keys) error { return s.err }

type forgetfulKeys struct {
	agent.Keys

	forgot bool
}

func (k *forgetfulKeys) ForgetOldTaskKey() error {
	k.forgot = true
	return nil
}

func TestOldTaskKeyIsKeptUntilResealed(t *testing.T) {
	for _, result := range []error{nil, runtime.ErrNotResealed} {
		store := new(forgetfulKeys)
		keys := &taskKeys{Keys: store}
		err := errors.Join(keys.unseal(t.Context(), failingSealer{result}), keys.ForgetOldTaskKey())
		if err != nil || store.forgot != (result == nil) {
			t.Errorf("after %v: forgot %t, %v", result, store.forgot, err)
		}
	}
}
