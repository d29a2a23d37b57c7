package deploy

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// TestWaitStreams checks that a wait polls only before a stream, survives its loss, and polls if it gets none.
func TestWaitStreams(t *testing.T) {
	const takes = 15 * time.Second
	for name, c := range map[string]struct {
		lifetime       time.Duration // of a stream; zero if the manager has none, negative if it stalls
		polls, streams int
	}{
		"stream":        {time.Hour, 1, 1},
		"leader change": {10 * time.Second, 2, 2},
		"silent stream": {-1, int((takes-maxSilence)/pollInterval) + 1, 1},
		"no stream":     {0, int(takes/pollInterval) + 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			start, requests := time.Now(), map[string]int{}
			progress := func() *skepv1.RolloutProgress {
				r := &skepv1.Rollout{Id: 7, Phase: rollout.Monitoring}
				if time.Since(start) >= takes {
					r.Phase = rollout.Succeeded
				}
				return &skepv1.RolloutProgress{ServiceName: "web", Wanted: 1, Running: 1, Rollout: r}
			}
			skep := skepclient.NewWithTransport("test", roundTripper(func(r *http.Request) (*http.Response, error) {
				response, endpoint := httptest.NewRecorder(), path.Base(r.URL.Path)
				switch requests[endpoint]++; {
				case endpoint == "rollout":
					response.WriteString(protojson.Format(progress()))
				case c.lifetime < 0 && endpoint == "rollouts":
					<-r.Context().Done()
					return nil, r.Context().Err()
				case c.lifetime > 0 && r.URL.Query().Get("rollout") == "web:7:0":
					return &http.Response{StatusCode: http.StatusOK, Body: streamOf(progress, c.lifetime)}, nil
				default:
					response.WriteHeader(http.StatusNotFound)
				}
				return response.Result(), nil
			}))
			err := follow(t.Context(), &feed{skep: skep, canStream: true}, watchesOf([]string{"web"}, verdict.Success), func([]string) {})
			if err != nil || time.Since(start) != takes || requests["rollout"] != c.polls || requests["rollouts"] != c.streams {
				t.Errorf("%s: the wait ended after %v with %v, and sent %v", name, time.Since(start), err, requests)
			}
			time.Sleep(time.Second) // the stream's writer ends
		})
	}
}

func streamOf(progress func() *skepv1.RolloutProgress, lifetime time.Duration) io.ReadCloser {
	body, to := io.Pipe()
	go func() {
		defer to.CloseWithError(io.ErrUnexpectedEOF)
		for end := time.Now().Add(lifetime); time.Now().Before(end); time.Sleep(pollInterval) {
			changes := &skepv1.RolloutChanges{Changed: map[uint32]*skepv1.RolloutProgress{0: progress()}}
			if _, err := fmt.Fprintln(to, protojson.Format(changes), "{}"); err != nil {
				return
			}
		}
	}()
	return body
}

// TestTasksThatHaveStayedUp checks when a wait skips the monitor period.
func TestTasksThatHaveStayedUp(t *testing.T) {
	for name, c := range map[string]struct{ stayedUp, changed, outage, done bool }{
		"old tasks":         {stayedUp: true, done: true},
		"new tasks":         {},
		"a changed service": {stayedUp: true, changed: true},
		"after an outage":   {stayedUp: true, outage: true},
	} {
		w := newWatch("web", verdict.Success)
		w.Changed = c.changed
		if c.outage {
			w.Watch = verdict.AfterOutage(w.Watch)
		}
		err := w.observe(&skepv1.RolloutProgress{
			Wanted: 1, Running: 1, StayedUp: c.stayedUp, Monitor: durationpb.New(time.Minute), Rollout: &skepv1.Rollout{Phase: rollout.Succeeded},
		}, time.Now())
		if err != nil || w.Verdict.IsReached() != c.done {
			t.Errorf("%s: done is %v, with %v", name, w.Verdict.IsReached(), err)
		}
	}
}
