package deployer

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// silenceLimit is how long a client may not report before its deployment counts as interrupted.
const silenceLimit = time.Minute

// awaitClient ends the summary of a client that falls silent before it has submitted its deployment, unless ctx ends
// first.
func (d Deployer) awaitClient(ctx context.Context, j job) {
	for left := silenceLimit; backoff.Sleep(ctx, left) == nil; {
		left = silenceLimit - time.Since(d.Logs.LastAppend(j.stack, j.summaryID))
		if left > 0 {
			continue
		}
		_, err := d.State.Update(ctx, func(tx *store.Tx) error {
			summary := deployments.SummaryOf(tx.Snapshot(), j.stack, j.summaryID)
			if summary.GetState() != deployments.Preparing || summary.GetAttempt() != j.attempt {
				return nil
			}
			lost := deployments.NewFailure(deployments.CodeClientLost, "")
			deployments.End(tx, summary, deployments.Interrupted, deployments.Text(lost), lost)
			return deployments.PutSummary(tx, rand.Reader, summary)
		})
		if err == nil {
			return
		}
		left = retryDelay
	}
}
