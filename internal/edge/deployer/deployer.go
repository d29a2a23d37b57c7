// Package deployer runs, on the leader, the deployments that are stored in the swarm's state. It calls the daemon's API as
// the user who started each, so its writes are authorized, admitted and audited like that user's own.
//
// All progress is in the records of core/deployments, from which a new leader resumes. Run owns one goroutine for each
// running deployment, and one for each summary that needs a verdict.
// The order of services and the waits between them are left to edge/deploy.
package deployer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

const (
	// retryDelay is the pause after an error that may pass, and maxAttempts the number at which the deployment fails.
	retryDelay  = time.Second
	maxAttempts = 30
	// retention is how long results are kept, and the failed deployment of a stack without services is reported.
	retention = time.Hour
)

// Deployer runs deployments. All fields but Logs are required.
type Deployer struct {
	State replica.State
	// API is the daemon's HTTP API.
	API  http.Handler
	Logs *deploylogs.Store
	Log  *slog.Logger
}

// Run runs deployments until ctx ends, which it must when this manager stops leading.
func (d Deployer) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group.Go(func() { d.expire(ctx) })
	group.Go(func() { d.settleAll(ctx) })
	running := map[string]context.CancelFunc{} // by ID
	for at := d.State.Follow(); ; {
		for id, stop := range running {
			if _, err := deployments.Running(at.Snapshot(), id); err != nil {
				stop()
				delete(running, id)
			}
		}
		for _, record := range deployments.Records().List(at.Snapshot(), "") {
			if id := record.GetId(); record.GetError() == "" && running[id] == nil {
				work, stop := context.WithCancel(ctx)
				running[id] = stop
				group.Go(func() { d.run(work, id) })
			}
		}
		for changed := false; !changed; {
			events, reset, err := at.Next(ctx)
			if err != nil {
				return nil // asked to stop
			}
			changed = reset || slices.ContainsFunc(events, deployments.Records().Concerns)
		}
	}
}

// run runs a deployment until its outcome is stored or ctx ends.
func (d Deployer) run(ctx context.Context, id string) {
	for attempt := 1; ; attempt++ {
		err := d.attempt(ctx, id, attempt >= maxAttempts)
		if err == nil || ctx.Err() != nil {
			return
		}
		d.Log.Warn("a deployment was interrupted, trying again", slog.String("deployment_id", id), slog.Any("error", err))
		select {
		case <-ctx.Done():
			return
		case <-time.After(retryDelay):
		}
	}
}

// attempt resumes a deployment and stores its outcome. After an error, it must be called again.
func (d Deployer) attempt(ctx context.Context, id string, last bool) error {
	s, err := d.State.Read(ctx)
	if err != nil {
		return err
	}
	record, err := deployments.Running(s, id)
	if err != nil {
		return err
	}
	docker, skep, err := d.clients(record)
	if err != nil {
		return err
	}
	p := &progress{state: d.State, id: id, remaining: deployments.Remaining(record), flushed: time.Now()}
	err = d.backUp(ctx, s, record, p)
	if failed, ok := errors.AsType[backupError](err); ok {
		return p.commit(ctx, func(tx *store.Tx, record *skepv1.Deployment) error {
			deployments.Stop(record, deployments.Refused)
			deployments.Fail(tx, record, failed.refusal(record))
			return deployments.Put(tx, rand.Reader, record)
		})
	} else if err != nil {
		return err
	}
	options := p.options(ctx)
	options.Reruns = deployments.Reruns(s, record.GetStack())
	options.TakesRoutes = gitsource.TakesRoutes(record.GetStack(), record.GetPerson().GetWho(), record.GetOptions().GetPrune())
	failure := deploy.Resume(authz.WithDeployment(ctx, record), docker, skep, record, options)
	if failure != nil && (ctx.Err() != nil || deploy.Transient(failure) && !last) {
		p.flush(ctx)
		return failure
	}
	return p.commit(ctx, func(tx *store.Tx, record *skepv1.Deployment) error {
		switch {
		case failure == nil:
			return deployments.Succeed(tx, rand.Reader, record)
		case deployments.Remaining(record) < p.remaining && !last:
			return errors.New("a write took effect that this attempt did not know of, such as one of the previous leader")
		case deploy.StateOf(failure) == deployments.TimedOut:
			deployments.Stop(record, deployments.TimedOut)
		case deploy.Transient(failure), d.hasLostAccess(record):
			deployments.Stop(record, deployments.Interrupted)
		}
		deployments.Fail(tx, record, failure.Error())
		return deployments.Put(tx, rand.Reader, record)
	})
}

// clients returns the clients of the API for a deployment.
func (d Deployer) clients(record *skepv1.Deployment) (*client.Client, *skepclient.Client, error) {
	transport := httpapi.InProcess(d.API, &http.Request{RemoteAddr: record.GetFrom()})
	docker, err := client.New(client.WithHTTPClient(&http.Client{Transport: transport}), client.WithAPIVersion(httpapi.MaxVersion))
	if err != nil {
		return nil, nil, fmt.Errorf("create an API client: %w", err)
	}
	return docker, skepclient.NewWithTransport("the leader", transport), nil
}

// expire removes what is older than retention, until ctx ends.
func (d Deployer) expire(ctx context.Context) {
	tick := time.NewTicker(retention / 6)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if len(deployments.Expired(d.State.View(), time.Now(), retention)) == 0 {
			continue
		}
		if _, err := d.State.Update(ctx, func(tx *store.Tx) error { return deployments.Expire(tx, retention) }); err != nil && ctx.Err() == nil {
			d.Log.Warn("cannot remove old deployments, trying again later", slog.Any("error", err))
		}
	}
}
