package deploy

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// following returns a submitted deployment with a new secret, and its output. Each stream is lost after one response.
// respond gets the time since the call, and returns that response or an HTTP status.
func following(timeout time.Duration, respond func(at time.Duration) (*skepv1.GetDeploymentResponse, int)) (*Deployment, *strings.Builder) {
	start, out := time.Now(), new(strings.Builder)
	skep := skepclient.NewWithTransport("test", roundTripper(func(*http.Request) (*http.Response, error) {
		response := httptest.NewRecorder()
		if m, status := respond(time.Since(start)); m == nil {
			http.Error(response, http.StatusText(status), status)
		} else {
			line, _ := protojson.Marshal(m)
			response.WriteString(string(line) + "\n")
		}
		return response.Result(), nil
	}))
	show := func(lines []string) { fmt.Fprintln(out, strings.Join(lines, "; ")) }
	p := New(nil, skep, &compose.Stack{Name: "shop"}, Options{Out: out, Err: out, Timeout: timeout, NewProgress: func() Progress { return show }})
	p.newSecrets = []storedFile{storedFile{}.named("secret", "key")}
	p.follower = p.newFollower(&skepv1.StartDeploymentResponse{SummaryId: "own"})
	return p, out
}

func TestWaitReportsStoredVerdict(t *testing.T) {
	const outage, takes = 10 * time.Second, 40 * time.Second
	for stored, want := range map[deployments.State]string{
		deployments.Deployed:   "<nil>",
		deployments.Failed:     "the reason\nthis deployment gave key a new value",
		deployments.Stopped:    "the reason",
		deployments.TimedOut:   "the reason",
		deployments.RolledBack: "rolled back: web",
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			p, _ := following(0, func(at time.Duration) (*skepv1.GetDeploymentResponse, int) {
				summary := &skepv1.DeploymentSummary{State: deployments.Deploying}
				if stored == deployments.RolledBack {
					summary.RolledBack = []string{"web"}
				}
				switch {
				case at >= outage && at < 2*outage:
					return nil, http.StatusServiceUnavailable
				case at >= takes:
					summary.State, summary.Error = stored, "the reason"
				}
				return &skepv1.GetDeploymentResponse{Summary: summary}, 0
			})
			err := p.Wait(t.Context())
			if took := time.Since(start); StateOf(err) != stored || took < takes || took > takes+pollInterval {
				t.Errorf("%v: the wait ended after %v as %v", stored, took, StateOf(err))
			}
			blamesSecret := strings.Contains(fmt.Sprint(err), "key")
			if !strings.Contains(fmt.Sprint(err), want) || stored == deployments.TimedOut && blamesSecret {
				t.Errorf("%v: the wait ended with %v", stored, err)
			}
		})
	}
}

func TestFollowerGivesUp(t *testing.T) {
	for status, after := range map[int]time.Duration{http.StatusServiceUnavailable: time.Minute, http.StatusForbidden: 0} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			p, _ := following(time.Minute, func(time.Duration) (*skepv1.GetDeploymentResponse, int) { return nil, status })
			err := p.Wait(t.Context())
			if took := time.Since(start); Transient(err) != (after > 0) || errors.Is(err, ErrInterrupted) || took.Round(time.Second) != after {
				t.Errorf("status %d: the wait ended after %v with %v", status, took, err)
			}
			if !strings.Contains(fmt.Sprint(err), "`skep deployments shop` shows its result") {
				t.Errorf("status %d: %v", status, err)
			}
		})
	}
}

func TestFollowerPrintsEachMessageOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Each step has the messages of the record and the progress of its rollouts. The third is from a former leader.
		steps := [][2]string{
			{"created db|db: 0/1"},
			{"created db|db: 0/1"},
			{"created db"},
			{"created db|db: 1/1|created web"},
			{"created db|db: 1/1|created web", "web: 0/1"},
			{"created db|db: 1/1|created web"},
			{"created db|db: 1/1|created web", "web: 0/1"},
			{"created db|db: 1/1|created web|warning about web", "web: 1/1"},
		}
		p, out := following(0, func(time.Duration) (*skepv1.GetDeploymentResponse, int) {
			resp := &skepv1.GetDeploymentResponse{Deployment: new(skepv1.Deployment), Summary: &skepv1.DeploymentSummary{State: deployments.Deploying}}
			for text := range strings.SplitSeq(steps[0][0], "|") {
				kind := map[byte]skepv1.DeploymentMessage_Kind{
					'c': skepv1.DeploymentMessage_KIND_CHANGE, 'd': skepv1.DeploymentMessage_KIND_PROGRESS, 'w': skepv1.DeploymentMessage_KIND_WARNING,
				}[text[0]]
				deployments.Report(resp.GetDeployment(), kind, text)
			}
			if steps[0][1] != "" {
				resp.Progress = []string{steps[0][1]}
			}
			steps = steps[1:]
			if len(steps) == 0 {
				resp.Summary.State = deployments.Deployed
			}
			return resp, 0
		})
		const want = "created db\ndb: 0/1\ndb: 1/1\ncreated web\nweb: 0/1\nweb: 1/1\nwarning about web\n"
		if err := p.Wait(t.Context()); err != nil || out.String() != want {
			t.Errorf("%v after:\n%s", err, out)
		}
	})
}
