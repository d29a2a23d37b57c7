// Package gitjob is the program of the job that deploys one stack from a git branch. It waits for its order from the
// leader, reads the repository, runs `skep deploy` and reports the result; the leader stores all its state.
//
// A repository is untrusted. It is read by a child process, which may crash or run out of memory, and deployed by
// another one, which gets no credentials. Neither a file nor a variable of the container holds any.
package gitjob

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	moby "github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/apigrant"
	"github.com/skep-dev/skep/internal/core/gitsource"
)

const (
	// retryAfter is the wait after a failed request to the leader.
	retryAfter = 2 * time.Second
	// longestWait bounds one wait for a new order.
	longestWait = 4 * time.Minute
	// socket is the job's API socket.
	socket = "unix://" + apigrant.Path
)

// job follows one branch. It is used by one goroutine.
type job struct {
	log io.Writer
	// report stores a status, and fails only when ctx ends. fetch and deploy run the child processes.
	report func(ctx context.Context, status *skepv1.GitStatus) error
	fetch  func(ctx context.Context, r *skepv1.GitRecord, skip string) fetched
	deploy func(ctx context.Context, s *skepv1.GitSource, f fetched) outcome
	// cleanUp removes the checkout, which is in memory.
	cleanUp func()

	// attempted is the end of the last attempt, or the start of the job.
	attempted time.Time
	// unreachable is set if the last check could not read the branch.
	unreachable bool
}

// Follow deploys the commits of a stack's branch until ctx ends, or until its node has new programs.
func Follow(ctx context.Context, stack string, log io.Writer) error {
	docker, err := moby.New(moby.WithHost(socket))
	if err != nil {
		return err
	}
	api := client.New(docker)
	j := &job{log: log, fetch: fetchInChild, attempted: time.Now()}
	j.cleanUp = func() { _ = os.RemoveAll(workDir) } // the next fetch starts with that too
	j.deploy = func(ctx context.Context, s *skepv1.GitSource, f fetched) outcome {
		return deployInChild(ctx, s, f, docker, log)
	}
	j.report = func(ctx context.Context, status *skepv1.GitStatus) error {
		return j.retry(ctx, func(ctx context.Context) error {
			_, err := api.ReportGit(ctx, &skepv1.ReportGitRequest{Stack: stack, Status: status})
			return err
		})
	}
	var order *skepv1.GitOrder
	for due := time.Now(); ; {
		last := order
		if j.retry(ctx, func(ctx context.Context) (err error) {
			order, err = api.AwaitGitOrder(ctx, stack, last.GetVersion(), min(time.Until(due), longestWait))
			return err
		}) != nil {
			return nil //nolint:nilerr // the task is being stopped
		}
		if last.GetNodeVersion() != "" && order.GetNodeVersion() != last.GetNodeVersion() {
			j.logf("restarting with the programs of Skep %s", order.GetNodeVersion())
			return nil
		}
		if order.GetVersion() == last.GetVersion() && time.Until(due) > time.Second {
			continue
		}
		due = time.Now().Add(order.GetRecord().GetSource().GetEvery().AsDuration())
		if !order.GetRecord().GetPaused() && j.check(ctx, order) != nil {
			return nil //nolint:nilerr // the task is being stopped
		}
	}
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

// check reads the branch, deploys it if necessary, and reports what has changed. It fails only when ctx ends.
func (j *job) check(ctx context.Context, order *skepv1.GitOrder) error {
	defer j.cleanUp()
	r, status := order.GetRecord(), new(skepv1.GitStatus)
	proto.Merge(status, r.GetStatus())
	repeats, skip := gitsource.Repeats(order, time.Since(j.attempted)), status.GetHead().GetId()
	if repeats {
		skip = ""
	}
	f := j.fetch(ctx, r, skip)
	j.noteReachability(r, status, f)
	if f.Commit != nil {
		status.Head = f.Commit
	}
	if f.Commit != nil && (repeats || f.Content != status.GetContent()) {
		if err := j.attempt(ctx, order, status, f); err != nil {
			return err
		}
	}
	if status.Synced = r.GetSync(); ctx.Err() != nil || proto.Equal(status, r.GetStatus()) {
		return ctx.Err()
	}
	return j.report(ctx, status)
}

// noteReachability records why the branch cannot be read. One failure in a row is not reported, and neither is a mere
// change of the error's text, unless a user waits for the result.
func (j *job) noteReachability(r *skepv1.GitRecord, status *skepv1.GitStatus, f fetched) {
	isNews := status.GetFetchError() == "" && j.unreachable || f.OfferedHostKey != status.GetOfferedHostKey()
	j.unreachable = f.Unreachable != ""
	if j.unreachable && !isNews && !gitsource.Requested(r) {
		return
	}
	if j.unreachable {
		j.logf("cannot read the branch: %s", f.Unreachable)
	}
	status.FetchError, status.OfferedHostKey = f.Unreachable, f.OfferedHostKey
}

// attempt deploys a commit, and records the result in status.
func (j *job) attempt(ctx context.Context, order *skepv1.GitOrder, status *skepv1.GitStatus, f fetched) error {
	if f.Content != status.GetContent() {
		status.Attempts, status.Error, status.Output = 0, "", ""
	}
	status.State, status.Attempted, status.Content = skepv1.GitStatus_DEPLOYING, f.Commit, f.Content
	status.Generation, status.Variables = order.GetRecord().GetGeneration(), order.GetVariables()
	status.Attempts++
	result := outcome{state: skepv1.GitStatus_FAILED, error: f.Refused}
	if f.Refused == "" {
		j.logf("deploying %s", gitsource.Message(f.Commit))
		if err := j.report(ctx, status); err != nil {
			return err
		}
		if result = j.deploy(ctx, order.GetRecord().GetSource(), f); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	j.attempted = time.Now()
	status.State, status.Error, status.Output = result.state, result.error, result.output
	if result.state != skepv1.GitStatus_RETRYING {
		status.Attempts = 0
	}
	if result.state == skepv1.GitStatus_DEPLOYED {
		status.Deployed = f.Commit
		j.logf("deployed %s", gitsource.ShortID(f.Commit))
	} else {
		j.logf("%s", gitsource.Failure(status))
	}
	gitsource.Clean(status)
	return nil
}
