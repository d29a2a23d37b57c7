package gitstacks

import (
	"context"
	"fmt"
	"net/url"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// SetGitHook replaces or removes the webhook of a stack.
func (o *Server) SetGitHook(ctx context.Context, req *skepv1.SetGitHookRequest) (*skepv1.SetGitHookResponse, error) {
	stack, resp := req.GetStack(), new(skepv1.SetGitHookResponse)
	if req.GetDigest() != "" && !gitsource.IsHookDigest(req.GetDigest()) {
		return nil, wire.ToStatus(model.Invalidf("the digest of a webhook must be a SHA-256 sum in lowercase hexadecimal"))
	}
	err := o.state.Update(ctx, func(tx *store.Tx) (err error) {
		r := gitsource.Records().Get(tx.Snapshot(), stack)
		if r == nil {
			return notFound(stack)
		}
		if req.GetDigest() != "" {
			resp, err = describeHook(tx.Snapshot(), r)
			if err != nil {
				return err
			}
		}
		r.HookDigest = req.GetDigest()
		return gitsource.Records().Put(tx, o.random, stack, r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// describeHook says where a new webhook of a record would be served, or why it cannot be.
func describeHook(s *store.Snapshot, r *skepv1.GitRecord) (*skepv1.SetGitHookResponse, error) {
	settings, stack := routes.Settings().Get(s), r.GetSource().GetStack()
	host, isServed := routes.ServedUI(settings)
	if !isServed {
		return nil, model.Errorf(model.Precondition, "the webhook of stack %s needs a host name that leads to the managers: "+
			"run `skep ui serve NAME`, with --hooks-only if it should not serve the web UI", stack)
	}
	resp := &skepv1.SetGitHookResponse{Url: routes.UIOrigin(settings) + gitsource.HookPath + url.PathEscape(stack) + "/"}
	if r.GetHookDigest() != "" {
		resp.Warnings = append(resp.Warnings, "the previous URL no longer works: replace it at the git host")
	}
	if certs.Source(certs.Read(s, host).Settings, host) != certs.ACME {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf(
			"the certificate of %s is from the swarm's local authority, which the git host must trust: see `skep https root`", host.Host))
	}
	if r.GetPaused() {
		resp.Warnings = append(resp.Warnings, fmt.Sprintf("the stack is paused, so a push deploys nothing until `skep git resume %s`", stack))
	}
	return resp, nil
}

// WakeGit has the job of a stack check its branch. Within gitsource.WakeInterval of the previous check, it returns at
// once, and the check follows at the end of that interval.
func (o *Server) WakeGit(ctx context.Context, req *skepv1.WakeGitRequest) (*skepv1.WakeGitResponse, error) {
	r := gitsource.Records().Get(o.state.Unscoped().View(), req.GetStack())
	if !gitsource.HasHook(r, req.GetDigest()) {
		return nil, wire.ToStatus(model.Errorf(model.NotFound, "there is no such webhook"))
	}
	ctx = context.WithoutCancel(ctx) // the check also answers the requests that have joined this one
	stack := r.GetSource().GetStack()
	if err := o.wakes.do(stack, func() error { return o.wake(ctx, stack) }); err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.WakeGitResponse), nil
}

func (o *Server) wake(ctx context.Context, stack string) error {
	ctx, cancel := context.WithTimeout(ctx, gitsource.WakeInterval)
	defer cancel()
	return o.state.Update(ctx, func(tx *store.Tx) error {
		r := gitsource.Records().Get(tx.Snapshot(), stack)
		if r == nil {
			return notFound(stack)
		}
		r.Wakes++
		return gitsource.Records().Put(tx, o.random, stack, r)
	})
}

// wakeThrottle spaces the wakes of each stack by gitsource.WakeInterval. Its zero value is ready for use.
type wakeThrottle struct {
	mu sync.Mutex
	// deferred has the stacks that were woken within the interval, and the wake that follows it, if any.
	deferred map[string]func() error
}

// do calls wake and returns its error, or defers it. Only the last deferred wake of an interval is called.
func (t *wakeThrottle) do(stack string, wake func() error) error {
	t.mu.Lock()
	if _, isRecent := t.deferred[stack]; isRecent {
		t.deferred[stack] = wake
		t.mu.Unlock()
		return nil
	}
	if t.deferred == nil {
		t.deferred = map[string]func() error{}
	}
	t.deferred[stack] = nil
	t.mu.Unlock()
	time.AfterFunc(gitsource.WakeInterval, func() { t.endInterval(stack) })
	return wake()
}

func (t *wakeThrottle) endInterval(stack string) {
	t.mu.Lock()
	wake := t.deferred[stack]
	delete(t.deferred, stack)
	t.mu.Unlock()
	if wake != nil {
		_ = t.do(stack, wake) // its request has been answered; the job's polling finds the commit
	}
}
