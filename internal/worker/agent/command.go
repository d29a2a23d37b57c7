package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// clientTimeout is how long the container of a one-off command waits for its client.
const clientTimeout = time.Minute

// addClient prepares the container of a one-off command for the client that attaches to it.
func addClient(config *container.Config, host *container.HostConfig, task *api.Task) {
	if workload.AwaitsClient(task) {
		config.AttachStdout, config.AttachStderr = true, true
		config.AttachStdin, config.StdinOnce = config.OpenStdin, config.OpenStdin
		host.ConsoleSize = workload.TerminalSize(task)
	}
}

// awaitClient holds a one-off command until its client has attached, which would otherwise miss output.
func (m *managed) awaitClient(ctx context.Context, task *api.Task, id string) error {
	if !workload.AwaitsClient(task) {
		return nil
	}
	bounded, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	err := m.w.cfg.Engine.AwaitAttach(bounded, id)
	if errors.Is(err, context.DeadlineExceeded) { // which would count as temporary
		return fmt.Errorf("the command was not started, because `skep run` did not attach to it within %s", clientTimeout)
	}
	return err
}
