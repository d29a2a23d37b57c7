package ui_test

import (
	"crypto/rand"
	"errors"
	"net/url"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

const unappliedTitle = "Variables are saved, but not applied"

// variableStory changes the variables of shop and deploys it, a minute apart.
type variableStory struct {
	*bench

	now, worked time.Time
}

func newVariableStory(t *testing.T) *variableStory {
	t.Helper()
	return &variableStory{bench: newShop(t), now: time.Now().Add(-time.Hour)}
}

func (s *variableStory) send(t *testing.T, req *skepv1.SetVariablesRequest) {
	t.Helper()
	req.Stack, s.now = "shop", s.now.Add(time.Minute)
	s.change(t, func(tx *store.Tx) error {
		usage := variables.Usage{Now: s.now, Succeeded: s.worked}
		after, _, err := variables.Change(variables.Records().Get(tx.Snapshot(), "shop"), req, nil, usage)
		if err != nil {
			return err
		}
		return errors.Join(variables.Records().Put(tx, rand.Reader, "shop", after),
			deployments.NoteRemovedVariables(tx, rand.Reader, "shop", req.GetRemove()))
	})
}

func (s *variableStory) set(t *testing.T, name, value string) {
	t.Helper()
	s.send(t, &skepv1.SetVariablesRequest{Set: map[string]string{name: value}})
}

// deploy gives shop_web an environment, from a file that uses some variables. Without any, it is an edit.
func (s *variableStory) deploy(t *testing.T, env string, uses ...string) {
	t.Helper()
	s.now = s.now.Add(time.Minute)
	given := map[string]*skepv1.VariableNames{}
	if len(uses) > 0 {
		given["shop_web"], s.worked = &skepv1.VariableNames{Names: uses}, s.now
	}
	s.release(t, history.Author{Who: "cn=ann"}, env)
	at := timestamppb.New(s.now)
	d := &skepv1.DeploymentSummary{Stack: "shop", Id: rand.Text(), State: deployments.Deployed, Started: at, Ended: at}
	run := &skepv1.Deployment{Stack: "shop", Services: []*skepv1.DeploymentService{{Name: "shop_web"}}}
	s.change(t, func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
	s.change(t, func(tx *store.Tx) error { return stackvariables.NoteDeployment(tx, rand.Reader, run, d.GetId(), given) })
}

// wantUnapplied checks that the stack's page and the dialog name a variable as not applied, or none for "".
func (s *variableStory) wantUnapplied(t *testing.T, name string) {
	t.Helper()
	page, dialog := s.page(t, stackPage), s.plan(t, url.Values{"action": {"variables"}, "stack": {"shop"}})
	if name == "" {
		wantTexts(t, page+dialog, "!but not applied")
		return
	}
	wantTexts(t, page, unappliedTitle, "the last change of "+name+".", "do-deploy-shop-unapplied", "skep deploy --name shop")
	wantTexts(t, dialog, "Saved, but not applied: "+name+".", "skep deploy --name shop")
}

func TestUnappliedVariables(t *testing.T) {
	s := newVariableStory(t)
	s.deploy(t, "DB=app:first@db", "PASSWORD")
	s.wantUnapplied(t, "")
	s.set(t, "PASSWORD", "sesame")
	s.wantUnapplied(t, "PASSWORD")
	wantTexts(t, s.page(t, stackPage), "!sesame")
	s.needs = "Needs the role operator"
	wantTexts(t, s.page(t, stackPage), unappliedTitle, "!last change of")
	s.needs = ""

	t.Log("An edit reads no variable.")
	s.deploy(t, "DB=app:first@db/edited")
	s.wantUnapplied(t, "PASSWORD")
	s.deploy(t, "DB=app:sesame@db", "PASSWORD")
	s.wantUnapplied(t, "")

	t.Log("A change that is taken back before a deployment leaves nothing to apply.")
	restore := &skepv1.SetVariablesRequest{Restore: []string{"PASSWORD"}}
	s.set(t, "PASSWORD", "wrong")
	s.send(t, restore)
	s.wantUnapplied(t, "")

	t.Log("After a deployment, the wrong value keeps serving.")
	s.set(t, "PASSWORD", "wrong")
	s.deploy(t, "DB=app:wrong@db", "PASSWORD")
	s.send(t, restore)
	s.wantUnapplied(t, "PASSWORD")

	t.Log("The environment of a client overrides the stored value.")
	s.deploy(t, "DB=app:wrong@db/other", "PASSWORD")
	s.wantUnapplied(t, "PASSWORD")
	s.deploy(t, "DB=app:sesame@db", "PASSWORD")
	s.wantUnapplied(t, "")

	s.send(t, &skepv1.SetVariablesRequest{Remove: []string{"PASSWORD"}})
	s.deploy(t, "DB=app:sesame@db/edited")
	s.wantUnapplied(t, "PASSWORD")
	s.deploy(t, "MODE=production", "MODE")
	s.wantUnapplied(t, "")

	t.Log("A value that runs is applied as soon as it is stored.")
	s.set(t, "MODE", "production")
	s.wantUnapplied(t, "")
	s.set(t, "MODE", "prod")
	s.wantUnapplied(t, "MODE")
}

func TestUnappliedVariablesOfBranch(t *testing.T) {
	s, commit := newVariableStory(t), &skepv1.GitCommit{Id: "3f2a91c0000", Subject: "Add search"}
	s.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_DEPLOYED, Head: commit, Attempted: commit, Deployed: commit})
	s.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Commit: commit, State: deployments.Deployed, Revision: 1})
	s.now = time.Now().Add(-time.Minute)
	s.set(t, "MODE", "fast")
	wantTexts(t, s.page(t, stackPage), unappliedTitle, ">Apply the variables<", "!repeat your")
	wantTexts(t, s.plan(t, url.Values{"action": {"variables"}, "stack": {"shop"}}), "Saved, but not applied: MODE.", "skep env apply shop")
	version := variables.Version(s.View(), "shop")
	s.editGit(t, func(r *skepv1.GitRecord) { r.Status.Variables = version })
	wantTexts(t, s.page(t, stackPage), "!"+unappliedTitle)
}

func TestCommandRestoresSeveralVariables(t *testing.T) {
	s := newVariableStory(t)
	for _, value := range []string{"1", "2"} {
		s.send(t, &skepv1.SetVariablesRequest{Set: map[string]string{"A": value, "B": value}})
	}
	s.wantCommand(t, "action=variables&stack=shop&restore=A+B", "skep env rollback shop A B")
}
