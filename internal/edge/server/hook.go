package server

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/platform/connlimit"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// maxHookConns bounds the connections that have presented the URL of a webhook. The oldest is closed first.
	maxHookConns = 64
	// maxHookBodyBytes is the size of GitHub's largest payload.
	maxHookBodyBytes = 25 << 20
	// hookWait bounds the call to the leader. Gitea waits five seconds for a response.
	hookWait = 4 * time.Second
)

// hooks serves the webhooks of git stacks. Their URL is their only credential, and their body is discarded.
type hooks struct {
	*browsers

	conns *connlimit.Pool
}

// ServeHTTP implements [http.Handler].
func (h hooks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	stack, secret, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, gitsource.HookPath), "/")
	wake := &skepv1.WakeGitRequest{Stack: stack, Digest: gitsource.HookDigest(secret)}
	s := h.state()
	switch {
	case s == nil:
		http.Error(w, "This node is not a manager at the moment.", http.StatusServiceUnavailable)
	case !gitsource.HasHook(gitsource.Records().Get(s, stack), wake.GetDigest()):
		noSuchHook(w)
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "This webhook takes only POST requests.", http.StatusMethodNotAllowed)
	default:
		h.admit(r)
		err := h.wake(r.Context(), wake)
		_, _ = io.CopyN(io.Discard, r.Body, maxHookBodyBytes) // senders report an unread body as a failure
		respondToHook(w, stack, err)
	}
}

// admit lets the connection of a request send a large body. It still ends after anonymousTimeout.
func (h hooks) admit(r *http.Request) {
	c, isLimited := r.Context().Value(anonymousConnKey{}).(*anonymousConn)
	if !isLimited || c.isReleased() {
		return
	}
	c.release()
	remove := h.conns.Add(c)
	time.AfterFunc(anonymousTimeout, func() {
		_ = c.Close() // it is usually closed already
		remove()
	})
}

func (h hooks) wake(ctx context.Context, req *skepv1.WakeGitRequest) error {
	leader, err := cluster.Client(h.manager, skepv1.NewGitClient)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, hookWait)
	defer cancel()
	_, err = leader.WakeGit(ctx, req)
	return wire.FromStatus(err)
}

func respondToHook(w http.ResponseWriter, stack string, err error) {
	switch {
	case err == nil:
		http.Error(w, "Stack "+stack+" will check its branch.", http.StatusAccepted)
	case model.KindOf(err) == model.NotFound:
		noSuchHook(w)
	default:
		http.Error(w, "The swarm cannot accept changes at the moment. Its next regular check finds the commit.", http.StatusServiceUnavailable)
	}
}

func noSuchHook(w http.ResponseWriter) {
	http.Error(w, "There is no such webhook. `skep git hook STACK` prints a new URL.", http.StatusNotFound)
}
