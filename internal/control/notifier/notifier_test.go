package notifier_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/notifications"
	"github.com/skep-dev/skep/internal/control/notifier"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// hooks is an in-memory transport that records requests.
type hooks struct {
	// status is the response; 0 refuses the connection, and -1 never responds.
	status atomic.Int32
	// limit, if it is set, is the length of the longest body that is not rejected.
	limit atomic.Int32

	mu   sync.Mutex
	seen map[string][]string // "ID BODY" by path
}

func (h *hooks) RoundTrip(r *http.Request) (*http.Response, error) {
	status := int(h.status.Load())
	if status == 0 {
		return nil, &net.OpError{Op: "dial", Addr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, Err: syscall.ECONNREFUSED}
	}
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	if limit := int(h.limit.Load()); limit > 0 && len(body) > limit {
		return &http.Response{StatusCode: http.StatusRequestEntityTooLarge, Body: http.NoBody}, nil
	}
	h.mu.Lock()
	h.seen[r.URL.Path] = append(h.seen[r.URL.Path], r.Header.Get("X-Skep-Id")+" "+string(body))
	h.mu.Unlock()
	if status < 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return &http.Response{StatusCode: status, Body: http.NoBody, Header: http.Header{"Location": {"/elsewhere"}}}, nil
}

func (h *hooks) take(path string) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	list := h.seen[path]
	delete(h.seen, path)
	return list
}

type swarm struct {
	hooks     *hooks
	cfg       notifier.Config
	server    *notifications.Server
	hasLeader atomic.Bool
}

// newSwarm returns a swarm whose services shop_web and blog_web have no tasks.
func newSwarm(t *testing.T, targets ...*skepv1.NotifyTarget) *swarm {
	t.Helper()
	state := fixture.NewState(t, fixture.Cluster(), fixture.Service("s1", "shop_web"), fixture.Service("s2", "blog_web"))
	w := &swarm{hooks: &hooks{seen: map[string][]string{}}}
	w.hooks.status.Store(http.StatusOK)
	w.cfg = notifier.Config{
		State: state, Sender: notifier.Sender{Transport: w.hooks}, Log: slog.New(slog.DiscardHandler), HasLeader: w.hasLeader.Load,
		Problems: func(_ context.Context, s *store.Snapshot) []*skepv1.Problem {
			return health.Evaluate(health.Input{State: s, AllNames: true}, time.Now()).GetDetails()
		},
	}
	w.server = notifications.New(state, rand.Reader, w.cfg.Sender)
	for _, target := range targets {
		if _, err := w.server.AddTarget(t.Context(), &skepv1.AddTargetRequest{Target: target}); err != nil {
			t.Fatal(err)
		}
	}
	return w
}

// lead runs one term of leadership.
func (w *swarm) lead(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	if err := notifier.New(w.cfg).Run(ctx); err != nil {
		t.Fatal(err)
	}
}

func textTarget(name string, stacks ...string) *skepv1.NotifyTarget {
	return &skepv1.NotifyTarget{Name: name, Url: "https://secret.example/" + name, Format: "text", Stacks: stacks}
}

func TestLeaderChangeLosesNoMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("ops"))
		w.hooks.status.Store(-1)
		w.lead(t, 75*time.Second) // it ends while the request is in flight
		w.hooks.status.Store(http.StatusOK)
		w.lead(t, 5*time.Minute)
		w.lead(t, 5*time.Minute)
		if got := w.hooks.take("/ops"); len(got) != 2 || got[0] != got[1] || !strings.Contains(got[0], "shop_web") {
			t.Errorf("got %q, want one message about shop_web twice with the same ID", got)
		}
	})
}

func TestStackTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("team", "Shop"))
		w.lead(t, 5*time.Minute)
		if got := w.hooks.take("/team"); len(got) != 1 || !strings.Contains(got[0], "shop_web") || strings.Contains(got[0], "blog") {
			t.Errorf("got %q, want one message about shop_web alone", got)
		}
	})
}

func TestFailingTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("ops"))
		for _, c := range []struct {
			status int32
			want   string
		}{{0, "connection refused"}, {302, "not followed"}, {500, "500 Internal Server Error"}, {-1, "did not respond"}, {204, ""}} {
			w.hooks.status.Store(c.status)
			w.lead(t, 3*time.Minute)
			list, err := w.server.ListTargets(t.Context(), new(skepv1.ListTargetsRequest))
			if err != nil {
				t.Fatal(err)
			}
			_, tested := w.server.TestTarget(t.Context(), &skepv1.TestTargetRequest{Name: "ops"})
			info, failing := list.GetTargets()[0], c.want != ""
			reported := slices.ContainsFunc(w.cfg.Problems(t.Context(), w.cfg.State.View()),
				func(p *skepv1.Problem) bool { return p.GetCode() == "notify-failing" })
			if !strings.Contains(info.GetError(), c.want) || strings.Contains(list.String(), "secret") ||
				reported != failing || (tested != nil) != failing || (info.GetQueued() > 0) != failing {
				t.Errorf("status %d: the target is %v, its test returns %v, reported is %v; want the error %q", c.status, info, tested, reported, c.want)
			}
		}
		if got := w.hooks.take("/elsewhere"); len(got) > 0 {
			t.Errorf("a redirect was followed: %q", got)
		}
	})
}

func TestHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, &skepv1.NotifyTarget{Name: "alive", HeartbeatUrl: "https://secret.example/ping"})
		w.lead(t, 10*time.Minute-time.Second)
		if got := len(w.hooks.take("/ping")); got != 10 {
			t.Errorf("%d heartbeats in ten minutes", got)
		}
	})
}

func TestManagerWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("ops"), textTarget("team", "shop"))
		var outage notifier.Outage
		for _, step := range []struct {
			leader bool
			d      time.Duration
			want   string
		}{
			{false, 55 * time.Second, ""},
			{true, time.Hour, ""},
			{false, time.Hour, "no leader for a minute"},
			{true, 30 * time.Second, ""},
			{false, time.Hour, ""},
			{true, time.Hour, "has a leader again"},
		} {
			w.hasLeader.Store(step.leader)
			ctx, cancel := context.WithTimeout(t.Context(), step.d)
			notifier.New(w.cfg).WatchLeader(ctx, &outage) // as after a recovery of the quorum
			cancel()
			if got := w.hooks.take("/ops"); len(got) != min(1, len(step.want)) || !strings.Contains(strings.Join(got, ""), step.want) {
				t.Errorf("after %v with leader=%v: got %q, want %q", step.d, step.leader, got, step.want)
			}
		}
		if got := w.hooks.take("/team"); len(got) > 0 {
			t.Errorf("the target of a stack got %q", got)
		}
	})
}

func TestRejectedMessageBlocksNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("ops"))
		problem := func() string {
			return fmt.Sprint(slices.DeleteFunc(w.cfg.Problems(t.Context(), w.cfg.State.View()), func(p *skepv1.Problem) bool {
				return p.GetCode() != "notify-failing"
			}))
		}
		w.hooks.limit.Store(10)
		w.lead(t, 5*time.Minute)
		w.hooks.limit.Store(0)
		if _, err := w.cfg.State.Update(t.Context(), func(tx *store.Tx) error { return tx.Remove(model.Services, "s1") }); err != nil {
			t.Fatal(err)
		}
		w.lead(t, 5*time.Minute)
		if got := w.hooks.take("/ops"); len(got) != 1 || !strings.Contains(got[0], "Resolved") || !strings.Contains(problem(), "a message was dropped") {
			t.Errorf("the target got %q, and status has %s", got, problem())
		}
		if _, err := w.server.TestTarget(t.Context(), &skepv1.TestTargetRequest{Name: "ops"}); err != nil || problem() != "[]" {
			t.Errorf("after a test: %s, %v", problem(), err)
		}
	})
}

func TestNewURLGetsTheQueuedMessagesSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSwarm(t, textTarget("ops"))
		w.hooks.status.Store(0)
		var term sync.WaitGroup
		defer term.Wait()
		term.Go(func() { w.lead(t, 14*time.Minute) })
		time.Sleep(13 * time.Minute) // the next attempt is minutes away
		w.hooks.status.Store(http.StatusOK)
		req := &skepv1.RotateTargetRequest{Name: "ops", Url: "https://hooks.example/new"}
		if _, err := w.server.RotateTarget(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		time.Sleep(11 * time.Second)
		if got := strings.Join(w.hooks.take("/new"), "\n"); !strings.Contains(got, "shop_web") {
			t.Errorf("the new URL got %q", got)
		}
	})
}
