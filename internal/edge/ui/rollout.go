package ui

import (
	"context"
	"errors"
	"time"

	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// prompt is how long a form waits for its deployment. A longer one continues and is shown on the stack's page.
const prompt = 3 * time.Second

// submit has the leader run a deployment. If that fails within prompt, submit returns its error.
func (c *caller) submit(ctx context.Context, d *deploy.Deployment, planID string) error {
	at, err := c.follow()
	if err != nil {
		return err
	}
	started, err := d.Submit(ctx, planID)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, prompt)
	defer cancel()
	for {
		if _, _, err := at.Next(ctx); err != nil {
			return nil // the deployment continues
		}
		// The leader has checked that the stack is in the user's scope.
		switch status := deployments.Of(at.Snapshot(), d.Name()); {
		case at.Snapshot().Index() < started.GetRaftIndex():
		case status == nil:
			return nil
		case status.Error != "":
			return errors.New(status.Error)
		}
	}
}
