package gitsource_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// stack is the stack shop, with the services web and worker, and a git connection.
type stack struct {
	*testing.T

	state   *replica.Memory
	record  *skepv1.GitRecord
	commits int
}

const job = "task skep-git_shop.1.abc"

func newStack(t *testing.T) *stack {
	t.Helper()
	s := &stack{T: t, state: fixture.NewState(t), record: &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}}}
	s.record.Status = new(skepv1.GitStatus)
	s.deploy("Good", true)
	return s
}

func (s *stack) change(edit func(*store.Tx) error) {
	s.Helper()
	if _, err := s.state.Update(s.Context(), edit); err != nil {
		s.Fatal(err)
	}
}

// write gives the services an image, and returns the revision of the stack.
func (s *stack) write(by history.Author, image string, services ...string) uint64 {
	s.Helper()
	s.change(func(tx *store.Tx) (err error) {
		for _, name := range services {
			v, spec := model.Clone(tx.Snapshot().Service(name)), fixture.ShopService(name, image, 1)
			if v == nil {
				err = errors.Join(err, tx.Create(&api.Service{Id: name, Spec: spec}))
				continue
			}
			record := rollout.Of(tx.Snapshot(), v)
			v.PreviousSpec, v.Spec, v.SpecVersion = v.GetSpec(), spec, orch.NextSpecVersion(v)
			rollout.Supersede(record, rollout.Start{Kind: rollout.Update, SpecVersion: v.GetSpecVersion().GetIndex()})
			err = errors.Join(err, rollout.Save(tx, v, record), tx.Update(v))
		}
		return errors.Join(err, history.Record(tx, by))
	})
	return history.OfStack(s.state.View(), "shop")[0].Number
}

// deploy deploys a commit whose image is its subject. If it fails, the stack is rolled back automatically.
func (s *stack) deploy(subject string, works bool) {
	s.Helper()
	s.commits++
	commit, status := &skepv1.GitCommit{Id: fmt.Sprintf("%07d", s.commits), Subject: subject}, s.record.GetStatus()
	d := &skepv1.DeploymentSummary{Stack: "shop", Id: commit.GetId(), Who: job, Commit: commit, State: deployments.RolledBack}
	d.Revision = s.write(history.Author{Who: job, Message: gitsource.Message(commit)}, subject, "web", "worker")
	status.Head, status.Attempted, status.State = commit, commit, skepv1.GitStatus_FAILED
	if works {
		d.State, status.State = deployments.Deployed, skepv1.GitStatus_DEPLOYED
		status.Deployed, status.DeployedMessage = commit, gitsource.Message(commit)
	} else {
		by := history.Author{Who: history.AutomaticRollback, Restores: true}
		s.write(by, status.GetDeployed().GetSubject(), "web", "worker")
	}
	fixture.SucceedRollouts(s.T, s.state)
	s.change(func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
}

func (s *stack) wantRunning(want string) {
	s.Helper()
	if got := gitsource.Describe(s.state.View(), s.record).GetRunning(); got != want {
		s.Errorf("the stack runs %q, want %q", got, want)
	}
}

func TestRunningAfterManyFailures(t *testing.T) {
	for _, failures := range []int{0, 5, history.Kept + 2, deployments.KeptSummaries + 2} {
		t.Run(fmt.Sprint(failures), func(t *testing.T) {
			s := newStack(t)
			for i := range failures {
				s.deploy(fmt.Sprint("Broken", i), false)
				s.wantRunning("0000001 Good")
			}
			s.deploy("Buggy", true)
			s.write(history.Author{Who: "cn=ann", Restores: true}, "Good", "web", "worker")
			s.wantRunning("0000001 Good")
		})
	}
}

// TestMessageAfterRollback has a rollback that keeps a setting, so that the stack matches no deployment exactly.
func TestMessageAfterRollback(t *testing.T) {
	s := newStack(t)
	s.deploy("Buggy", true)
	s.change(func(tx *store.Tx) (err error) {
		for _, name := range []string{"web", "worker"} {
			v := model.Clone(tx.Snapshot().Service(name))
			v.Spec = fixture.ShopService(name, "Good", 3)
			err = errors.Join(err, tx.Update(v))
		}
		return errors.Join(err, history.Record(tx, history.Author{Who: "cn=ann", Restores: true}))
	})
	if got := gitsource.CurrentMessage(s.state.View(), "shop"); got != "0000001 Good" {
		t.Errorf("the stack runs %q", got)
	}
}

func TestRemovalOfLeftServiceIsNoChangeByHand(t *testing.T) {
	s := newStack(t)
	s.record.ServiceId = "job"
	s.change(func(tx *store.Tx) error {
		return errors.Join(tx.Remove(model.Services, "worker"), history.Record(tx, history.Author{Who: "cn=ann"}),
			tx.Create(&api.Service{Id: "job", Spec: gitsource.JobSpec("shop")}))
	})
	s.record.Status.Variables = variables.Version(s.state.View(), "shop")
	for _, want := range []string{"deployed, and changed by hand since", "deployed"} {
		if got := gitsource.Describe(s.state.View(), s.record).GetSummary(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		s.record.Left = &skepv1.LeftServices{Services: []*skepv1.LeftService{{Id: "worker", WasRemoved: true}}}
	}
}

// TestApplyDoesNotRemoveKeptGuard has a commit without a password, which runs with the one that a failed commit has added.
func TestApplyDoesNotRemoveKeptGuard(t *testing.T) {
	s := newStack(t)
	s.deploy("Password", false)
	s.change(func(tx *store.Tx) error {
		d := deployments.Summaries(tx.Snapshot(), "shop")[0]
		d.Kept = []*skepv1.KeptService{{Name: "the password of web", NeedsConsent: true}}
		return deployments.PutSummary(tx, rand.Reader, d)
	})
	s.deploy("Broken", false)
	err := gitsource.RequestApply(s.state.View(), s.record)
	if err == nil || !strings.Contains(err.Error(), "has kept the password of web") {
		t.Errorf("after the rollbacks: %v", err)
	}
	s.deploy("Fixed", true)
	if err := gitsource.RequestApply(s.state.View(), s.record); err != nil {
		t.Errorf("after a commit that works: %v", err)
	}
}
