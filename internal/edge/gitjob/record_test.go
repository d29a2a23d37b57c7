package gitjob

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

// ReportDeployment keeps only what the job reports: the deployments of a world report nothing.
func (w *world) ReportDeployment(_ context.Context, req *skepv1.ReportDeploymentRequest) (*skepv1.ReportDeploymentResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := deployments.CheckReport(req); err != nil {
		w.t.Errorf("the leader refuses %v: %v", req, err)
	}
	at := slices.IndexFunc(w.summaries, func(d *skepv1.DeploymentSummary) bool { return d.GetId() == req.GetId() })
	if at < 0 {
		at = len(w.summaries)
		w.summaries = append(w.summaries, &skepv1.DeploymentSummary{Id: req.GetId(), Commit: req.GetCommit(), Attempt: req.GetAttempt()})
	}
	if w.summaries[at].GetAttempt() != req.GetAttempt() {
		w.t.Error("the job replaces the log")
	}
	w.summaries[at].State = cmp.Or(req.GetState(), deployments.Preparing)
	return new(skepv1.ReportDeploymentResponse), nil
}

func (w *world) ListDeployments(context.Context, string) (*skepv1.ListDeploymentsResponse, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return &skepv1.ListDeploymentsResponse{Deployments: w.summaries}, nil
}

func (w *world) fetchCommit(_ context.Context, _ *skepv1.GitRecord, id string) fetched {
	if id == "lost" {
		return fetched{Unreachable: "no such commit"}
	}
	return fetched{Commit: &skepv1.GitCommit{Id: id}, Content: id}
}

// wantSummaries checks the summaries after that of commit a, as in "b held, b preparing".
func (w *world) wantSummaries(want string) {
	w.t.Helper()
	var got []string
	for _, d := range w.summaries[1:] {
		got = append(got, d.GetCommit().GetId()+" "+deployments.StateName(d.GetState()))
	}
	if strings.Join(got, ", ") != want {
		w.t.Fatalf("got the summaries %q, want %q", got, want)
	}
}

func TestRetriesShareASummary(t *testing.T) {
	inWorld(t, func(w *world) {
		s := w.after(3*time.Minute, func() { w.head, w.result = "b", deployments.Result{Error: "not YAML"} }).want("b RETRYING", 3)
		if id := w.summaries[1].GetId(); s.GetSummaryId() != id || w.attempts[2].summaryID != id {
			t.Errorf("got %v", s)
		}
		w.wantSummaries("b refused")
		w.after(time.Minute, func() { w.result = noImage; w.record.Sync++ }).wantSummaries("b refused, b waiting")
		w.after(time.Minute, func() { w.head, w.result = "c", hidesData }).wantSummaries("b refused, b waiting, c held")
		w.after(time.Minute, func() { w.record.Hold, w.rollout = false, time.Hour; w.record.Sync++ }).want("c DEPLOYING", 1)
		w.after(time.Second, w.stopJob)
		w.after(time.Minute, w.startJob).want("c DEPLOYING", 1)
		w.wantSummaries("b refused, b waiting, c held, c preparing")
	})
}

func TestLostLeaderRestartsTheBuild(t *testing.T) {
	inWorld(t, func(w *world) {
		lost := deployments.Result{Error: "follow the build: unexpected EOF", Transient: true}
		w.after(time.Second, func() { w.head, w.result, w.record.Sync = "b", lost, 1 }).want("b DEPLOYING", 1)
		w.after(2*time.Second, func() { w.result = succeeds }).want("b DEPLOYED", 1)
		w.after(40*time.Second, func() { w.head, w.result, w.record.Sync = "c", lost, 2 }).want("c RETRYING", 5)
		w.wantSummaries("b preparing, c interrupted")
	})
}

func TestWakeOnlyLooksForNewCommits(t *testing.T) {
	inWorld(t, func(w *world) {
		wake := func() { w.record.Wakes++ }
		w.after(time.Millisecond, func() { w.head = "b"; wake() }).want("b DEPLOYED", 1)
		w.after(time.Second, func() { w.head, w.result = "c", deployments.Result{Error: "not YAML"}; wake() }).want("c RETRYING", 1)
		for range 10 {
			w.after(5*time.Second, wake).want("c RETRYING", 0)
		}
		w.after(10*time.Second, wake).want("c RETRYING", 1) // by the regular check
		w.after(time.Second, func() { w.head, w.result.Changed = "d", true; wake() }).want("d FAILED", 1)
		w.after(time.Hour, wake).want("d FAILED", 0)
		w.after(time.Hour, func() { w.head, w.record.Paused = "e", true; wake() }).want("d FAILED", 0)
	})
}

func TestApplyLeavesTheLastAttemptAlone(t *testing.T) {
	inWorld(t, func(w *world) {
		apply := func(id string) func() {
			return func() {
				w.record.Sync++
				w.record.ApplySync, w.record.ApplyCommit, w.result = w.record.GetSync(), &skepv1.GitCommit{Id: id}, succeeds
			}
		}
		w.after(time.Minute, func() { w.head, w.result.Error = "b", "crashed" }).want("b FAILED", 1)
		s := w.after(time.Hour, apply("a")).want("b FAILED", 1)
		if a := s.GetApply(); !a.GetEnded() || a.GetError() != "" || w.attempts[0].fetched.Commit.GetId() != "a" {
			t.Errorf("got %v", s)
		}
		w.after(time.Second, func() { w.record.Paused = true })
		s = w.after(time.Second, apply("lost")).want("b FAILED", 1)
		if !strings.Contains(s.GetApply().GetError(), "`skep git sync") {
			t.Errorf("got %v", s)
		}
		w.wantSummaries("b failed, a preparing, lost refused")
		w.after(time.Second, func() { apply("a")(); w.record.Paused = false; w.record.Sync++ }).want("b DEPLOYED", 2)
	})
}

func TestRestartKeepsTheLeadersVerdict(t *testing.T) {
	inWorld(t, func(w *world) {
		w.after(time.Second, func() { w.head, w.rollout = "b", time.Hour; w.record.Sync++ }).want("b DEPLOYING", 1)
		w.after(time.Second, w.stopJob)
		d := w.summaries[1]
		d.State, d.DeploymentId, d.Error = deployments.RolledBack, "run", "web has crashed"
		if s := w.after(time.Hour, w.startJob).want("b FAILED", 0); s.GetError() != d.GetError() {
			t.Errorf("got %v", s)
		}
	})
}

// Viewers can read the job's log, and the cause of a failure may quote a build.
func TestLogNamesTheSummaryInPlaceOfTheCause(t *testing.T) {
	for id, want := range map[string]string{
		"0123456789": "commit b failed: see `skep deployments shop 01234567`\n",
		"":           "commit b failed: output of the build\n",
	} {
		var log strings.Builder
		j := &job{
			log: &log, order: &skepv1.GitOrder{Record: &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}}},
			status: &skepv1.GitStatus{SummaryId: id, Attempted: &skepv1.GitCommit{Id: "b"}},
			active: &attempt{outcome: refusal("output of the build")},
		}
		if j.conclude(); log.String() != want {
			t.Errorf("got %q, want %q", log.String(), want)
		}
	}
}
