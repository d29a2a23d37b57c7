package deploy

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// deployedWeb returns a deployment of one service with a new secret. respond gets the last element of each request's path
// and the time since the call, and returns nil for an outage.
func deployedWeb(o Options, respond func(endpoint string, at time.Duration) proto.Message) *Deployment {
	start := time.Now()
	skep := skepclient.NewWithTransport("test", roundTripper(func(r *http.Request) (*http.Response, error) {
		response := httptest.NewRecorder()
		if m := respond(path.Base(r.URL.Path), time.Since(start)); m != nil {
			response.WriteString(protojson.Format(m))
		} else {
			http.Error(response, "no leader", http.StatusServiceUnavailable)
		}
		return response.Result(), nil
	}))
	p := New(nil, skep, &compose.Stack{Name: "shop"}, o)
	p.ids["web"], p.order, p.ready, p.newSecrets = "id", []string{"web"}, map[string]*readyService{"web": {began: true}}, []string{"key"}
	return p
}

func webAt(phase skepv1.Rollout_Phase) *skepv1.RolloutProgress {
	return &skepv1.RolloutProgress{ServiceName: "web", Wanted: 1, Running: 1, Rollout: &skepv1.Rollout{Id: 2, Phase: phase}}
}

// TestWaitReportsStoredVerdict: a client reported its own verdict if the leader's took more than three seconds.
func TestWaitReportsStoredVerdict(t *testing.T) {
	const outage, takes = 10 * time.Second, 40 * time.Second
	for name, c := range map[string]struct {
		seen        skepv1.Rollout_Phase
		stored      deployments.State
		rolledBack  []string
		want, shown string
	}{
		"the client sees a success": {seen: rollout.Succeeded, stored: deployments.Failed, want: "the reason\nthis deployment gave key"},
		"the client sees a failure": {seen: rollout.Superseded, stored: deployments.Deployed, want: "<nil>"},
		"the client sees no end":    {seen: rollout.Rolling, stored: deployments.Stopped, want: "the reason", shown: "web: 1/1 running"},
		"a rollback follows": {
			seen: rollout.Failed, stored: deployments.RolledBack, rolledBack: []string{"web"},
			want: "rolled back: web", shown: "rolling back: web",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			start, shown := time.Now(), ""
			o := Options{NewProgress: func() Progress { return func(lines []string) { shown = lines[len(lines)-1] } }}
			p := deployedWeb(o, func(endpoint string, at time.Duration) proto.Message {
				d := &skepv1.DeploymentSummary{Id: "own", State: deployments.Deploying, RolledBack: c.rolledBack}
				switch {
				case at >= outage && at < 2*outage, endpoint != "rollout" && endpoint != "deployments":
					return nil
				case endpoint == "rollout":
					return webAt(c.seen)
				case at >= takes:
					d.State, d.Error = c.stored, "the reason"
				}
				return &skepv1.ListDeploymentsResponse{Deployments: []*skepv1.DeploymentSummary{{Id: "later", State: deployments.Refused}, d}}
			})
			p.summaryID = "own"
			err := p.Wait(t.Context())
			if took := time.Since(start); StateOf(err) != c.stored || took < takes || took > takes+summaryInterval+progressLag {
				t.Errorf("%s: the wait ended after %v as %v", name, took, StateOf(err))
			}
			if !strings.Contains(fmt.Sprint(err), c.want) || !strings.Contains(shown, c.shown) {
				t.Errorf("%s: the wait showed %q, and ended with %v", name, shown, err)
			}
		})
	}
}

func TestWaitForVerdictEndsInLongOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, p := time.Now(), deployedWeb(Options{Timeout: time.Minute}, func(string, time.Duration) proto.Message { return nil })
		p.summaryID = "own"
		if err := p.Wait(t.Context()); !Transient(err) || errors.Is(err, ErrInterrupted) || time.Since(start).Round(time.Minute) != time.Minute {
			t.Errorf("the wait ended after %v with %v", time.Since(start), err)
		}
	})
}

// TestGracePeriodAndTimeout: a good release timed out while its old task was finishing its work, and blamed a secret.
func TestGracePeriodAndTimeout(t *testing.T) {
	const stops, never = 6 * time.Minute, time.Hour
	for name, c := range map[string]struct {
		timeout, runs, ends time.Duration
		want                deployments.State
	}{
		"default":       {runs: stops, ends: stops, want: deployments.Deployed},
		"explicit":      {timeout: DefaultTimeout, runs: stops, ends: DefaultTimeout, want: deployments.TimedOut},
		"never running": {runs: never, ends: stops + DefaultTimeout, want: deployments.TimedOut},
	} {
		for _, isDependency := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				p := deployedWeb(Options{Timeout: c.timeout}, func(endpoint string, at time.Duration) proto.Message {
					progress := webAt(rollout.Rolling)
					if progress.AwaitsStop = at < stops; endpoint != "rollout" {
						return nil
					} else if at >= c.runs {
						return webAt(rollout.Succeeded)
					}
					return progress
				})
				var err error
				if isDependency {
					err = p.afterNewSecrets(p.await(t.Context(), awaited{key: "web"}, nil))
				} else {
					err = p.Wait(t.Context())
				}
				if took := time.Since(start); StateOf(err) != c.want || took.Round(time.Second) != c.ends || strings.Contains(fmt.Sprint(err), "key") {
					t.Errorf("%s: the wait ended after %v with %v", name, took, err)
				}
			})
		}
	}
}
