package deployer

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// flushInterval is how long the progress of a deployment that does not wait for a dependency may stay unstored.
const flushInterval = 500 * time.Millisecond

// progress collects what one attempt reports, and stores it in batches. Losing it is harmless: the transaction that writes
// a service also marks it as deployed.
type progress struct {
	state replica.State
	id    string
	// remaining counts the services that the attempt has yet to deploy.
	remaining int
	pending   []func(*skepv1.Deployment)
	flushed   time.Time
}

// options returns the options with which an attempt reports to p.
func (p *progress) options(ctx context.Context) deploy.Options {
	return deploy.Options{
		Out: messages{p, skepv1.DeploymentMessage_KIND_CHANGE}, Err: messages{p, skepv1.DeploymentMessage_KIND_WARNING},
		NewProgress: func() deploy.Progress { return p.newWait(ctx) },
		Deployed: func(service *skepv1.DeploymentService) {
			p.remaining--
			p.pending = append(p.pending, func(d *skepv1.Deployment) { deployments.MarkDeployed(d, service) })
			if time.Since(p.flushed) > flushInterval {
				p.flush(ctx)
			}
		},
	}
}

// newWait returns the receiver of the progress of one wait.
func (p *progress) newWait(ctx context.Context) deploy.Progress {
	var last string
	return func(lines []string) {
		text, first := strings.Join(lines, "; "), last == ""
		if text == last {
			return
		}
		last = text
		p.pending = append(p.pending, func(d *skepv1.Deployment) { deployments.ReportWait(d, text, first) })
		p.flush(ctx)
	}
}

// messages is a writer that adds a message with each call.
type messages struct {
	progress *progress
	kind     skepv1.DeploymentMessage_Kind
}

func (m messages) Write(data []byte) (int, error) {
	m.progress.report(m.kind, strings.TrimSuffix(string(data), "\n"))
	return len(data), nil
}

// report adds a message.
func (p *progress) report(kind skepv1.DeploymentMessage_Kind, text string) {
	p.pending = append(p.pending, func(d *skepv1.Deployment) { deployments.Report(d, kind, text) })
}

// flush stores the pending changes. After an error they remain pending.
func (p *progress) flush(ctx context.Context) {
	_ = p.commit(ctx, func(tx *store.Tx, d *skepv1.Deployment) error { return deployments.Put(tx, rand.Reader, d) })
}

// commit calls write with the record and its pending changes.
func (p *progress) commit(ctx context.Context, write func(*store.Tx, *skepv1.Deployment) error) error {
	_, err := p.state.Update(ctx, func(tx *store.Tx) error {
		d, err := deployments.Running(tx.Snapshot(), p.id)
		if err != nil {
			return err
		}
		for _, change := range p.pending {
			change(d)
		}
		return write(tx, d)
	})
	if p.flushed = time.Now(); err == nil {
		p.pending = nil
	}
	return err
}
