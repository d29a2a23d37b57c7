package gitjob

import (
	"context"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
)

// world is the leader, the server and the deployments of a job that checks every minute.
type world struct {
	t       *testing.T
	changed chan struct{}
	stopJob context.CancelFunc

	mu     sync.Mutex
	record *skepv1.GitRecord
	// head is the branch's commit, or "" while the server is down.
	head, migration string
	// result is that of the next deployments, and rollout the time for which they wait for the leader.
	result    deployments.Result
	rollout   time.Duration
	summaries []*skepv1.DeploymentSummary
	// The job has done these since the last change.
	reports  []*skepv1.GitStatus
	attempts []deployRequest
}

var (
	succeeds  = deployments.Result{Changed: true}
	hidesData = deployments.Result{Changed: true, WarningDetails: []warning.Warning{
		{Code: warning.MountReplaced, Text: "db loses its volume", Protected: true},
	}}
	noImage = deployments.Result{Error: "no image", Reason: deployments.ImageUnavailable}
)

// inWorld runs a test once a job has deployed commit a.
func inWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			t: t, changed: make(chan struct{}, 1), head: "a", result: succeeds,
			record: &skepv1.GitRecord{Source: &skepv1.GitSource{Every: durationpb.New(time.Minute)}, Hold: true},
		}
		w.after(time.Second, w.startJob)
		test(w)
	})
}

func (w *world) startJob() {
	j := &job{log: io.Discard, cleanUp: func() {}, awaitOrder: w.awaitOrder, store: w.store, fetch: w.fetch, deploy: w.deploy}
	j.summaries, j.fetchCommit = w, w.fetchCommit
	ctx, cancel := context.WithCancel(w.t.Context())
	w.stopJob = cancel
	go j.run(ctx)
}

func (w *world) order() *skepv1.GitOrder {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := proto.CloneOf(w.record)
	return &skepv1.GitOrder{Record: r, Level: uint32(feature.LevelNewest), RunningJob: w.migration, Version: gitsource.OrderVersion(r)}
}

func (w *world) awaitOrder(ctx context.Context, version string, timeout time.Duration) (*skepv1.GitOrder, error) {
	for end := time.After(timeout); w.order().GetVersion() == version; {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-end:
			return w.order(), nil
		case <-w.changed:
		}
	}
	return w.order(), nil
}

func (w *world) store(_ context.Context, status *skepv1.GitStatus) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.record.Status, w.reports = proto.CloneOf(status), append(w.reports, proto.CloneOf(status))
	gitsource.ExpireAcceptance(w.record)
	gitsource.ExpireApply(w.record)
	return nil
}

func (w *world) fetch(_ context.Context, _ *skepv1.GitRecord, skip string) fetched {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch w.head {
	case "":
		return fetched{Unreachable: "down at " + time.Now().String()}
	case skip:
		return fetched{}
	}
	return fetched{Commit: &skepv1.GitCommit{Id: w.head}, Content: w.head}
}

func (w *world) deploy(ctx context.Context, r deployRequest) outcome {
	w.mu.Lock()
	result, rollout := w.result, w.rollout
	if !r.onlyPlans {
		w.attempts = append(w.attempts, r)
	}
	w.mu.Unlock()
	switch {
	case r.fetched.Refused != "":
		return refusal(r.fetched.Refused)
	case r.onlyPlans, !result.Changed:
	case !r.accept && slices.ContainsFunc(result.WarningDetails, warning.Warning.NeedsConsent):
		result.Changed, result.Error, result.Reason = false, "no consent", deployments.NeedsConsent
	default:
		if r.submitted != nil {
			r.submitted(result.WarningDetails)
		}
		select {
		case <-ctx.Done():
			result.Error = "killed"
		case <-time.After(rollout):
		}
	}
	return outcome{Result: result}
}

// after changes the world, and lets time pass.
func (w *world) after(d time.Duration, change func()) *world {
	synctest.Wait()
	w.mu.Lock()
	w.reports, w.attempts = nil, nil
	change()
	w.mu.Unlock()
	select {
	case w.changed <- struct{}{}:
	default:
	}
	time.Sleep(d)
	synctest.Wait()
	return w
}

// want checks the last attempt, as in "a DEPLOYED", and the number of attempts since the last change.
func (w *world) want(state string, attempts int) *skepv1.GitStatus {
	w.t.Helper()
	status := w.order().GetRecord().GetStatus()
	if got := status.GetAttempted().GetId() + " " + status.GetState().String(); got != state || len(w.attempts) != attempts {
		w.t.Fatalf("got %s after %d attempts, want %s after %d: %v", got, len(w.attempts), state, attempts, status)
	}
	return status
}

func TestChecks(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, step := range []struct {
			what, head                string
			result                    deployments.Result
			checks, reports, attempts int
			state                     string
		}{
			{"one failed check", "", succeeds, 1, 0, 0, "a DEPLOYED"},
			{"the same commit", "a", succeeds, 5, 0, 0, "a DEPLOYED"},
			{"an outage", "", succeeds, 5, 1, 0, "a DEPLOYED"},
			{"its end", "a", succeeds, 5, 1, 0, "a DEPLOYED"},
			{"a bad commit", "b", deployments.Result{Changed: true, Error: "rolled back"}, 5, 2, 1, "b FAILED"},
			{"an invalid commit", "c", deployments.Result{Error: "not YAML"}, 3, 6, 3, "c RETRYING"},
			{"a lost connection", "d", deployments.Result{Changed: true, Error: "EOF", Transient: true}, 1, 2, 1, "d RETRYING"},
			{"a good commit", "e", succeeds, 5, 2, 1, "e DEPLOYED"},
		} {
			w.after(time.Duration(step.checks)*time.Minute, func() { w.head, w.result = step.head, step.result }).want(step.state, step.attempts)
			if len(w.reports) != step.reports {
				w.t.Errorf("%s: %d reports, want %d", step.what, len(w.reports), step.reports)
			}
		}
	})
}

func TestAcceptanceCoversOneContent(t *testing.T) {
	inWorld(t, func(w *world) {
		accept := func() {
			w.record.Sync++
			if err := gitsource.Accept(w.record, "b"); err != nil {
				w.t.Error(err)
			}
		}
		w.after(time.Hour, func() { w.head, w.result = "b", hidesData }).want("b HELD", 1)
		w.after(time.Second, func() { w.record.Sync, w.record.ForcedSync = 1, 1 }).want("b HELD", 1)
		w.after(time.Second, func() { accept(); w.head = "c" }).want("c HELD", 1)
		w.after(time.Minute, func() { w.head = "b" }).want("b HELD", 1)
		w.after(time.Second, func() { accept(); w.record.Generation++ }).want("b HELD", 1)
		if s := w.after(time.Second, accept).want("b DEPLOYED", 1); len(s.GetWarnings()) != 1 || w.record.GetAccepted() != "" {
			w.t.Errorf("got %v", w.record)
		}
		w.after(time.Minute, func() { w.head = "d" }).want("d HELD", 1)
		w.after(time.Minute, func() { w.record.Hold = false }).want("d DEPLOYED", 1)
	})
}

func TestCommitWaitsForItsImage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.after(time.Minute, func() { w.head, w.result = "b", noImage }).want("b WAITING", 1)
		w.after(time.Minute, func() {}).want("b WAITING", 4)
		if slices.ContainsFunc(w.reports, func(s *skepv1.GitStatus) bool { return s.GetState() != skepv1.GitStatus_WAITING }) {
			w.t.Error("a retry has restarted the time of the state")
		}
		w.after(15*time.Second, func() { w.result = deployments.Result{Error: "EOF"} }).want("b RETRYING", 1)
		w.after(time.Minute, func() { w.result = succeeds }).want("b DEPLOYED", 1)
	})
}

func TestNewerCommitReplacesWaitingDeployment(t *testing.T) {
	inWorld(t, func(w *world) {
		w.after(time.Minute, func() { w.head, w.result, w.rollout, w.record.Hold = "b", hidesData, time.Hour, false }).want("b DEPLOYING", 1)
		if s := w.after(time.Minute, func() { w.record.Sync++ }).want("b DEPLOYING", 0); s.GetSynced() != 0 {
			w.t.Error("a request is complete before its deployment")
		}
		w.after(time.Minute, func() { w.head, w.result = "c", noImage }).want("c WAITING", 4)
		if w.reports[0].GetSynced() != 1 {
			w.t.Error("the request of the replaced commit gets the result of the next one")
		}
		s := w.after(time.Minute, func() { w.result, w.rollout = succeeds, 0 }).want("c DEPLOYED", 1)
		if s.GetReplaced().GetId() != "b" || s.GetSynced() != 1 || len(s.GetWarnings()) != 1 {
			w.t.Errorf("got %v", s)
		}
		if s := w.after(time.Minute, func() { w.head = "d" }).want("d DEPLOYED", 1); s.GetReplaced() != nil || len(s.GetWarnings()) > 0 {
			w.t.Errorf("got %v", s)
		}
	})
}

func TestRevertWaitsForMigration(t *testing.T) {
	for _, force := range []bool{false, true} {
		inWorld(t, func(w *world) {
			w.after(time.Minute, func() { w.head, w.rollout, w.result.Error = "b", 5*time.Minute, "timeout" }).want("b DEPLOYING", 1)
			w.after(time.Second, func() { w.head, w.migration, w.result, w.rollout, w.record.Sync = "c", "migrate", succeeds, 0, 1 })
			w.want("b DEPLOYING", 0)
			// The migration outlasts its deployment.
			if s := w.after(time.Hour, func() {}).want("b FAILED", 0); s.GetBlockedBy() != "migrate" || s.GetSynced() != 0 {
				w.t.Errorf("got %v", s)
			}
			s := w.after(3*time.Second, func() {
				if force {
					w.record.Sync, w.record.ForcedSync = 2, 2
				} else {
					w.migration = ""
				}
			}).want("c DEPLOYED", 1)
			if s.GetBlockedBy() != "" || s.GetSynced() != w.record.GetSync() || w.attempts[0].force != force {
				w.t.Errorf("force %t: got %v", force, s)
			}
		})
	}
}

func TestForceDoesNotOutliveItsCommit(t *testing.T) {
	inWorld(t, func(w *world) {
		w.after(time.Second, func() { w.head, w.rollout, w.record.Sync, w.record.ForcedSync = "b", time.Hour, 1, 1 }).want("b DEPLOYING", 1)
		w.after(time.Second, func() { w.head, w.migration = "c", "migrate"; w.stopJob() })
		w.after(time.Minute, w.startJob).want("b DEPLOYING", 0)
	})
}

func TestSkipBackupAppliesToOneAttempt(t *testing.T) {
	inWorld(t, func(w *world) {
		skips := func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return w.attempts[0].skipBackup
		}
		w.after(time.Minute, func() { w.head, w.rollout = "b", time.Hour }).want("b DEPLOYING", 1)
		if w.after(time.Second, func() { w.record.Sync, w.record.SkipBackupSync = 1, 1 }).want("b DEPLOYING", 1); !skips() {
			w.t.Error("the request has not replaced the attempt that waits for its backup")
		}
		if w.after(time.Minute, func() { w.head = "c" }).want("c DEPLOYING", 1); skips() {
			w.t.Error("the next commit has no backup either")
		}
	})
}

func TestFailedFetchAnswersRequestDuringDeployment(t *testing.T) {
	inWorld(t, func(w *world) {
		w.after(time.Minute, func() { w.head, w.rollout = "b", time.Hour })
		if s := w.after(time.Second, func() { w.head, w.record.Sync = "", 1 }).want("b DEPLOYING", 0); s.GetSynced() != 1 || s.GetFetchError() == "" {
			w.t.Errorf("got %v", s)
		}
	})
}

func TestPlanDeploysNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		s := w.after(time.Second, func() { w.head, w.record.PlanRequest = "b", 1 }).want("a DEPLOYED", 0)
		if s.GetPlan().GetRequest() != 1 || s.GetPlan().GetCommit().GetId() != "b" {
			w.t.Errorf("got %v", s)
		}
		s = w.after(time.Hour, func() { w.record.Paused, w.record.PlanRequest = true, 2 }).want("a DEPLOYED", 0)
		if s.GetPlan().GetRequest() != 2 {
			w.t.Errorf("got %v", s)
		}
		w.after(time.Second, func() { w.record.Paused = false }).want("b DEPLOYED", 1)
	})
}
