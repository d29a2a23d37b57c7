// Package gitjob is the program of the job that deploys one stack from a git branch. It waits for its order from the
// leader, reads the repository, runs `skep deploy` and reports the result; the leader stores all its state.
//
// A repository is untrusted. It is read by a child process, which may crash or run out of memory, and deployed by
// another one, which gets no credentials. Neither a file nor a variable of the container holds any.
package gitjob

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	moby "github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

const (
	// retryAfter is the wait after a failed request to the leader.
	retryAfter = 2 * time.Second
	// longestWait bounds one wait for a new order.
	longestWait = 4 * time.Minute
	// blockedWait bounds it while a commit waits for a migration, whose end does not change the order's version.
	blockedWait = 2 * time.Second
	// socket is the job's API socket.
	socket = "unix://" + apigrant.Path
)

// job follows one branch. It is used by one goroutine; that of an attempt only calls deployAndRecord.
type job struct {
	log io.Writer
	// awaitOrder returns the order once its version differs, or after a timeout. store stores a status.
	awaitOrder func(ctx context.Context, version string, timeout time.Duration) (*skepv1.GitOrder, error)
	store      func(ctx context.Context, status *skepv1.GitStatus) error
	summaries  summaryClient
	// fetch, fetchCommit and deploy run the child processes.
	fetchCommit func(ctx context.Context, r *skepv1.GitRecord, id string) fetched
	fetch       func(ctx context.Context, r *skepv1.GitRecord, skip string) fetched
	deploy      func(ctx context.Context, r deployRequest) outcome
	// cleanUp removes the checkout, which is in memory.
	cleanUp func()

	// order is the last one received. status is the status in it, which the job edits, and stored what the leader has.
	order          *skepv1.GitOrder
	status, stored *skepv1.GitStatus
	// active is the attempt that waits for the leader, or nil.
	active *attempt
	// attempted is the end of the last attempt, or the start of the job. due is the time of the next check.
	attempted, due time.Time
	// usedForce is the forced request that an earlier task of the job may have served. It does not force a later commit.
	usedForce uint64
	// usedSkip is the same for a request that skips the backup.
	usedSkip uint64
	// isWoken is set if the webhook has asked for a check since the last one began.
	isWoken bool
	// unreachable is set if the last check could not read the branch.
	unreachable bool
}

// Follow deploys the commits of a stack's branch until ctx ends, or until its node has new programs. log must be safe
// for concurrent use.
func Follow(ctx context.Context, stack string, log io.Writer) error {
	docker, err := moby.New(moby.WithHost(socket))
	if err != nil {
		return err
	}
	api := client.New(docker)
	j := &job{log: log, summaries: api}
	j.fetch = func(ctx context.Context, r *skepv1.GitRecord, skip string) fetched {
		return fetchInChild(ctx, r, fetchRequest{Skip: skip})
	}
	j.fetchCommit = func(ctx context.Context, r *skepv1.GitRecord, id string) fetched {
		return fetchInChild(ctx, r, fetchRequest{Commit: id})
	}
	j.cleanUp = func() { _ = os.RemoveAll(workDir) } // the next fetch starts with that too
	j.deploy = func(ctx context.Context, r deployRequest) outcome { return deployInChild(ctx, r, log) }
	j.awaitOrder = func(ctx context.Context, version string, timeout time.Duration) (*skepv1.GitOrder, error) {
		return api.AwaitGitOrder(ctx, stack, version, timeout)
	}
	j.store = func(ctx context.Context, status *skepv1.GitStatus) error {
		_, err := api.ReportGit(ctx, &skepv1.ReportGitRequest{Stack: stack, Status: status})
		return err
	}
	j.run(ctx)
	return nil
}

func (j *job) run(ctx context.Context) {
	j.attempted, j.due = time.Now(), time.Now()
	for programs := ""; j.receive(ctx) == nil; {
		programs = cmp.Or(programs, j.order.GetNodeVersion())
		if programs != j.order.GetNodeVersion() && j.active == nil {
			j.logf("restarting with the programs of Skep %s", j.order.GetNodeVersion())
			return
		}
		if j.step(ctx) != nil {
			break
		}
	}
	if j.active != nil {
		j.active.stop()
	}
}

// receive waits for a new order, the next check or the end of the active attempt. It fails only when ctx ends.
func (j *job) receive(ctx context.Context) error {
	wait, cancel := context.WithCancel(ctx)
	defer cancel()
	if a := j.active; a != nil {
		go func() {
			select {
			case <-a.ended:
				cancel()
			case <-wait.Done():
			}
		}()
	}
	limit := longestWait
	if j.isWoken || gitsource.ApplyRequested(j.order.GetRecord()) { // and another step came first
		limit = time.Millisecond
	} else if j.status.GetBlockedBy() != "" && j.order.GetRunningJob() != "" {
		limit = blockedWait
	}
	_ = j.retry(wait, func(ctx context.Context) error { // it fails only when the wait is canceled
		// The leader counts whole milliseconds, and must not respond before the check is due.
		order, err := j.awaitOrder(ctx, j.order.GetVersion(), min(time.Until(j.due)+time.Millisecond, limit))
		if err == nil {
			j.adopt(order)
		}
		return err
	})
	return ctx.Err()
}

// adopt takes a new order, and brings the next check forward if that asks for one. A request for a plan, or to
// apply the variables, does not.
func (j *job) adopt(order *skepv1.GitOrder) {
	was, r := j.order.GetRecord(), order.GetRecord()
	if was == nil && r.GetStatus().GetState() == skepv1.GitStatus_DEPLOYING {
		j.usedForce, j.usedSkip = r.GetForcedSync(), r.GetSkipBackupSync()
	}
	isUnblocked := j.status.GetBlockedBy() != "" && j.order.GetRunningJob() != "" && order.GetRunningJob() == ""
	isRequested := r.GetSync() != was.GetSync() && r.GetSync() != r.GetApplySync()
	if isUnblocked || isRequested || r.GetPaused() != was.GetPaused() {
		j.due = time.Now()
	}
	j.isWoken = !r.GetPaused() && (j.isWoken || r.GetWakes() != was.GetWakes())
	j.stored = cmp.Or(r.GetStatus(), new(skepv1.GitStatus))
	if j.active == nil {
		j.status = proto.CloneOf(j.stored)
	}
	j.status.ChangedAt, j.status.DeployedMessage = j.stored.GetChangedAt(), j.stored.GetDeployedMessage() // the leader sets them
	j.order, r.Status = order, j.status
}

// step does one thing that is due, and reports what has changed. It fails only when ctx ends.
func (j *job) step(ctx context.Context) error {
	switch r := j.order.GetRecord(); {
	case gitsource.PlanRequested(r):
		j.plan(ctx)
	case j.active != nil && j.active.hasEnded():
		j.conclude()
	case gitsource.ApplyRequested(r):
		if err := j.apply(ctx); err != nil {
			return err
		}
	case time.Now().Before(j.due) && !j.isWoken:
	case r.GetPaused():
		j.due = time.Now().Add(j.interval())
	default:
		isEarly := time.Now().Before(j.due)
		j.isWoken = false
		if err := j.check(ctx, isEarly); err != nil {
			return err
		}
		if next := time.Now().Add(j.interval()); !isEarly || next.Before(j.due) { // webhooks must not postpone retries
			j.due = next
		}
	}
	return j.report(ctx)
}

// report stores the status if it has changed. It fails only when ctx ends.
func (j *job) report(ctx context.Context) error {
	if gitsource.Clean(j.status); ctx.Err() != nil || proto.Equal(j.status, j.stored) {
		return ctx.Err()
	}
	j.stored = proto.CloneOf(j.status)
	status := j.stored
	return j.retry(ctx, func(ctx context.Context) error { return j.store(ctx, status) })
}

func (j *job) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(j.log, format+"\n", args...) // there is no other place to report to
}

// retry repeats a request to the leader until it succeeds or ctx ends.
func (j *job) retry(ctx context.Context, request func(ctx context.Context) error) error {
	for failures := 1; ; failures++ {
		bounded, cancel := context.WithTimeout(ctx, longestWait+time.Minute)
		err := request(bounded)
		cancel()
		if err == nil {
			return nil
		}
		if failures == 5 { // fewer are normal during a leader change
			j.logf("the swarm does not accept requests: %v", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(retryAfter):
		}
	}
}
