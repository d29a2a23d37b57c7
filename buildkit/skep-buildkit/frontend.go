package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/moby/buildkit/executor"
	resourcestypes "github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/frontend"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/solver/errdefs"
	"github.com/moby/buildkit/solver/pb"
)

// externalFrontend runs the image that the line "# syntax" of a Dockerfile names. If that cannot be pulled, BuildKit's
// error looks like one about a base image, so it adds what the image is for, and the next step.
type externalFrontend struct{ frontend.Frontend }

// Solve implements [frontend.Frontend].
func (f externalFrontend) Solve(
	ctx context.Context, llb frontend.FrontendLLBBridge, exec executor.Executor, opts map[string]string, inputs map[string]*pb.Definition,
	sessionID string, sessions *session.Manager,
) (*frontend.Result, error) {
	watched := &watchedExecutor{Executor: exec}
	result, err := f.Frontend.Solve(ctx, llb, watched, opts, inputs, sessionID, sessions)
	_, tooOld := errors.AsType[*errdefs.UnsupportedFrontendCapError](err)
	if notPulled := err != nil && ctx.Err() == nil && !watched.ran.Load() && !tooOld; notPulled {
		return nil, fmt.Errorf(`cannot pull the Dockerfile frontend %s: %w; check the name and the node's access to its registry, `+
			`or remove the line "# syntax" from the Dockerfile to use the built-in frontend`, opts[frontend.KeySource], err)
	}
	return result, err
}

// watchedExecutor records whether it was asked to run a process.
type watchedExecutor struct {
	executor.Executor

	ran atomic.Bool
}

// Run implements [executor.Executor].
func (e *watchedExecutor) Run(
	ctx context.Context, id string, rootfs executor.Mount, mounts []executor.Mount, process executor.ProcessInfo, started chan<- struct{},
) (resourcestypes.Recorder, error) {
	e.ran.Store(true)
	return e.Executor.Run(ctx, id, rootfs, mounts, process, started)
}
