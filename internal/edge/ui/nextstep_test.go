package ui_test

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
)

const stackPage, pageOfOne = "stack?name=shop", "deployment?name=shop&id=one"

// wantMain checks that each page has one main button, with a label.
func (b *bench) wantMain(t *testing.T, label string, paths ...string) {
	t.Helper()
	for _, path := range paths {
		var labels []string
		for _, m := range regexp.MustCompile(`class="[^"]*primary"[^>]*>([^<]*)`).FindAllStringSubmatch(b.page(t, path), -1) {
			labels = append(labels, m[1])
		}
		if !slices.Equal(labels, []string{label}) {
			t.Errorf("%s has the main buttons %q, want %q", path, labels, label)
		}
	}
}

// release gives shop_web an environment, as a new revision.
func (b *bench) release(t *testing.T, by history.Author, env ...string) {
	t.Helper()
	b.change(t, func(tx *store.Tx) error {
		next := model.Clone(tx.Snapshot().Service("id-shop_web"))
		next.Spec.GetTask().GetContainer().Env = env
		return errors.Join(tx.Update(next), history.Record(tx, by))
	})
}

// wantOnlyOperators checks that a viewer can neither press a button of the stack's page nor post its form.
func (b *bench) wantOnlyOperators(t *testing.T, form url.Values) {
	t.Helper()
	b.needs = "Needs the role operator"
	if !regexp.MustCompile(`id="do-` + form.Get("action") + `[^"]*" disabled`).MatchString(b.page(t, stackPage)) {
		t.Errorf("a viewer has no disabled button for %s", form.Get("action"))
	}
	if status, _, _ := b.request(t, "apply", form); status != http.StatusForbidden {
		t.Errorf("a viewer's %s has the status %d", form.Get("action"), status)
	}
	b.needs = ""
}

func TestUnstableRelease(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000", Subject: "Add search"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_DEPLOYED, Head: commit, Attempted: commit, Deployed: commit, SummaryId: "one"})
	b.editGit(t, func(r *skepv1.GitRecord) { r.Source.Url = "https://token@git.test/acme/shop.git" })
	b.release(t, history.Author{Who: "cn=ann", Message: "3f2a91c Add search"}, "V=2")
	d := &skepv1.DeploymentSummary{Id: "one", Commit: commit, State: deployments.Deployed, Revision: 2}
	b.putSummary(t, d)
	b.wantMain(t, "Deploy", stackPage)
	b.wantMain(t, "View the stack", pageOfOne)
	wantTexts(t, b.page(t, pageOfOne), "badge ok", "Roll back to revision 1",
		`href="https://git.test/acme/shop/commit/3f2a91c0000"`, "!token")

	d.Regression = &skepv1.Regression{Services: []string{"shop_web"}, Text: "service shop_web has crashed", LastAt: timestamppb.Now()}
	b.putSummary(t, d)
	b.wantMain(t, "Roll back to revision 1", stackPage, pageOfOne)
	wantTexts(t, b.page(t, pageOfOne), "Deployed, unstable", "shop_web has crashed", "!badge ok", "!View deployment")
	b.wantMain(t, "Roll back shop to its revision 1", "overview")
	wantTexts(t, b.page(t, "overview"), "Roll back shop to its revision 1View deploymentLogs", "!skep rollback", "!Stack shop: service",
		`name="keepreplicas"`)

	d.Regression.LastAt = timestamppb.New(time.Now().Add(-time.Hour))
	b.putSummary(t, d)
	wantTexts(t, b.page(t, pageOfOne), "The release was unstable", "shop_web has crashed")
}

func TestStepAfterFailedCommit(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_FAILED, Head: commit, Attempted: commit, Error: "exit 3", SummaryId: "one"})
	d := &skepv1.DeploymentSummary{Id: "one", Commit: commit, State: deployments.BuildFailed}
	b.putSummary(t, d)
	b.wantMain(t, "Retry", stackPage, pageOfOne)

	b.release(t, history.Author{Who: "cn=ann", Message: "3f2a91c"}, "V=2")
	d.State, d.Revision, d.Broken = deployments.Failed, 2, []string{"shop_web"}
	b.putSummary(t, d)
	b.wantMain(t, "Roll back to revision 1", stackPage, pageOfOne)

	b.release(t, history.Author{Who: history.AutomaticRollback, Message: history.RollbackMessage})
	d.State, d.Broken, d.RolledBack = deployments.RolledBack, nil, []string{"shop_web"}
	b.putSummary(t, d)
	b.wantMain(t, "View deployment", stackPage)
	b.wantMain(t, "View the stack", pageOfOne)
}

func TestNoRetryWhileDown(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_FAILED, Head: commit, Attempted: commit, Error: "exit 3", SummaryId: "one"})
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Commit: commit, State: deployments.Failed})
	b.change(t, func(tx *store.Tx) error {
		db := ofShop("db")
		db.Spec.GetReplicated().Replicas = 1
		failed := task("t1", db, 1, api.TaskState_REJECTED)
		failed.Status.Err, failed.Status.Timestamp = "no such image", timestamppb.New(time.Now().Add(-time.Hour))
		return errors.Join(tx.Create(db), tx.Create(failed))
	})
	b.wantMain(t, "View deployment", stackPage)
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "back", State: deployments.Deployed, Rollback: &skepv1.RollbackTarget{Revision: 1}})
	wantTexts(t, b.page(t, "deployment?name=shop&id=back"), "Deployed, but the stack has problems", "no such image", "!badge ok")
}

func TestStepAfterWrongVariable(t *testing.T) {
	b := newShop(t)
	set := func(value, previous string) {
		b.change(t, func(tx *store.Tx) error {
			return variables.Records().Put(tx, rand.Reader, "shop", &skepv1.StackVariables{
				Stack: "shop", Values: map[string]string{"PASSWORD": value, "OTHER": "2"},
				Previous: map[string]*skepv1.PreviousValue{"PASSWORD": {Value: previous}, "OTHER": {Value: "1"}},
			})
		})
	}
	set("wrong", "right")
	b.release(t, history.Author{Who: "cn=ann", Message: "Second"}, "DB=app:right@db")
	b.release(t, history.Author{Who: "cn=ann", Message: "Third"}, "DB=app:wrong@db")
	b.release(t, history.Author{Who: history.AutomaticRollback, Message: history.RollbackMessage}, "DB=app:right@db")
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", State: deployments.RolledBack, Revision: 3, RolledBack: []string{"shop_web"}})
	b.wantMain(t, "Roll PASSWORD back to the previous value", stackPage, pageOfOne)
	set("right", "wrong")
	b.wantMain(t, "Edit", stackPage)

	b.release(t, history.Author{Who: "cn=ann", Message: "Fourth"}, "WORKERS=1")
	b.release(t, history.Author{Who: "cn=ann", Message: "Fifth"}, "WORKERS=2") // as in the variable OTHER
	b.release(t, history.Author{Who: history.AutomaticRollback, Message: history.RollbackMessage}, "WORKERS=1")
	b.wantMain(t, "Edit", stackPage)
}

func TestFailedVariables(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_DEPLOYED, Head: commit, Attempted: commit, Deployed: commit})
	now, worked := time.Now().Add(-time.Hour), time.Time{}
	change := func(req *skepv1.SetVariablesRequest) {
		req.Stack, now = "shop", now.Add(time.Minute)
		b.change(t, func(tx *store.Tx) error {
			after, _, err := variables.Change(variables.Records().Get(tx.Snapshot(), "shop"), req, nil, variables.Usage{Now: now, Succeeded: worked})
			return errors.Join(err, variables.Records().Put(tx, rand.Reader, "shop", after))
		})
	}
	set := func(name, value string) { change(&skepv1.SetVariablesRequest{Set: map[string]string{name: value}}) }
	apply := func(state deployments.State) {
		now = now.Add(time.Minute)
		if state == deployments.Deployed {
			worked = now
		}
		d := &skepv1.DeploymentSummary{
			Stack: "shop", Id: rand.Text(), Commit: commit, AppliesVariables: true, State: state, Started: timestamppb.New(now),
			Ended: timestamppb.New(now),
		}
		b.change(t, func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
	}
	wantProblem := func(button string) {
		t.Helper()
		b.wantMain(t, button, "overview", stackPage)
		wantTexts(t, b.page(t, "overview"), "Stack shop: applying the variables failed", "!skep env rollback", "!Applying", "!wrong1")
	}
	set("DB_URL", "right")
	apply(deployments.Deployed)
	for _, value := range []string{"wrong1", "wrong2"} {
		set("DB_URL", value)
		apply(deployments.RolledBack)
		wantProblem("Roll DB_URL back to the previous value")
	}
	set("DB_URL", "wrong3")
	wantProblem("Roll DB_URL back to the previous value")

	change(&skepv1.SetVariablesRequest{Restore: []string{"DB_URL"}})
	if got := variables.Records().Get(b.View(), "shop").GetValues()["DB_URL"]; got != "right" {
		t.Errorf("the button leads to %q", got)
	}
	set("NEW", "wrong")
	wantTexts(t, b.page(t, "overview"), "!data-problem")
	apply(deployments.Refused)
	wantProblem("Variables")
	set("NEW", "right")
	apply(deployments.Deployed)
	wantTexts(t, b.page(t, "overview"), "!data-problem")
}

func TestCanceledCommitIsNoProblem(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_FAILED, Head: commit, Attempted: commit, Error: "ann stopped it", SummaryId: "one"})
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Commit: commit, State: deployments.Stopped})
	wantTexts(t, b.page(t, "overview"), "!data-problem")
	wantTexts(t, b.page(t, stackPage), "Commit 3f2a91c was canceled", "!Commit failed")
}

func TestUnstableRevisionIsTaggedAndNotAdvised(t *testing.T) {
	b := newShop(t)
	b.release(t, history.Author{Who: "cn=ann", Message: "Second"}, "V=2")
	b.change(t, func(tx *store.Tx) error {
		next := model.Clone(tx.Snapshot().Service("id-shop_web"))
		next.Spec.GetTask().GetContainer().Env = []string{"V=3"}
		by := history.Author{Who: "cn=ann", Message: "Third", IsUnstable: func(*api.Service) bool { return true }}
		return errors.Join(tx.Update(next), history.Record(tx, by))
	})
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", State: deployments.Failed, Revision: 3, Broken: []string{"shop_web"}})
	b.wantMain(t, "Roll back to revision 1", stackPage, pageOfOne)
	for _, path := range []string{stackPage, "service?name=shop_web"} {
		wantTexts(t, b.page(t, path), "Second unstable")
	}
}

func TestRollbackDialog(t *testing.T) {
	b, sent := newShop(t), new(skepv1.RollbackOptions)
	b.serve("POST /skep/v1/stacks/{name}/return", nil, func(r *http.Request) (proto.Message, error) {
		sent.Accept, sent.KeepReplicas = r.URL.Query().Get("accept") == "true", r.URL.Query().Get("keep-replicas") == "true"
		step := &skepv1.PlannedStep{Kind: "service", Name: "shop_web", Action: specdiff.PlanUpdate}
		resp := &skepv1.ReturnStackToResponse{Number: 1, Plan: &skepv1.StackPlan{Id: "all", Steps: []*skepv1.PlannedStep{step}}}
		if !sent.GetAccept() {
			kept := &skepv1.KeptService{Name: "the password of shop_web", Reason: "more clients would get in", NeedsConsent: true}
			resp.Details = &skepv1.RollbackDetails{Kept: []*skepv1.KeptService{kept}}
			resp.Plan.Id, resp.Plan.Consents = "some", []*skepv1.RequiredConsent{{Text: deployments.KeptText(kept)}}
		}
		return resp, nil
	})
	form := url.Values{"action": {"stackback"}, "stack": {"shop"}, "revision": {"1"}, "keepreplicas": {"on"}}
	wantTexts(t, b.plan(t, form), "keeps the password of shop_web", `id="plan-accept"`, "plan-apply", "skep rollback shop 1<")
	form.Set("accept", "on")
	wantTexts(t, b.plan(t, form), "skep rollback shop 1 --accept", `id="plan-accept"`, "may let more clients in")
	b.wantRedirect(t, form, stackPage)
	wantRequest(t, &skepv1.RollbackOptions{Accept: true, KeepReplicas: true}, sent)

	t.Log("The command keeps a scaled service too.")
	b.release(t, history.Author{Who: "cn=ann", Message: "Second"}, "V=2")
	b.change(t, func(tx *store.Tx) error {
		next := model.Clone(tx.Snapshot().Service("id-shop_web"))
		next.Spec.GetReplicated().Replicas = 5
		return errors.Join(tx.Update(next), history.Record(tx, history.Author{Who: "cn=bob"}))
	})
	wantTexts(t, b.plan(t, form), "keep their number of tasks", "--keep-replicas")
}

func TestCancel(t *testing.T) {
	b, canceled := newShop(t), make(chan string, 1)
	b.serve("DELETE /skep/v1/stacks/{name}/deployment", nil, func(r *http.Request) (proto.Message, error) {
		canceled <- r.URL.Query().Get("id")
		return new(skepv1.CancelDeploymentResponse), nil
	})
	form := url.Values{"action": {"canceldeployment"}, "stack": {"shop"}, "id": {"one"}}
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", State: deployments.Preparing})
	for _, page := range []string{b.page(t, stackPage), b.page(t, pageOfOne), b.plan(t, form)} {
		wantTexts(t, page, "still being built or planned, and cannot be canceled", "!do-cancel", "!plan-apply")
	}
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", State: deployments.Deploying, DeploymentId: "run"})
	b.change(t, func(tx *store.Tx) error {
		return deployments.Records().Put(tx, rand.Reader, "shop", &skepv1.Deployment{Id: "run", Stack: "shop"})
	})
	b.wantMain(t, "Cancel deployment", pageOfOne)
	b.plan(t, form)
	b.wantOnlyOperators(t, form)
	b.wantRedirect(t, form, "deployment?id=one&name=shop")
	if id := <-canceled; id != "run" {
		t.Errorf("canceled %q", id)
	}
}

func TestPauseAndResume(t *testing.T) {
	b := newShop(t)
	b.connect(t, &skepv1.GitStatus{})
	sent := b.serveControl(func() { b.editGit(t, func(r *skepv1.GitRecord) { r.Paused = !r.GetPaused() }) })
	for i, action := range []skepv1.ControlGitRequest_Action{skepv1.ControlGitRequest_PAUSE, skepv1.ControlGitRequest_RESUME} {
		form := url.Values{"action": {[]string{"pausegit", "resumegit"}[i]}, "stack": {"shop"}}
		b.plan(t, form)
		b.wantOnlyOperators(t, form)
		b.wantRedirect(t, form, stackPage)
		wantRequest(t, &skepv1.ControlGitRequest{Stack: "shop", Action: action}, sent)
		wantTexts(t, b.plan(t, form), "Nothing would change")
	}
}

func TestLeftServices(t *testing.T) {
	b, mailer := newShop(t), ofShop("mailer")
	mailer.Spec.GetReplicated().Replicas = 1
	b.connect(t, &skepv1.GitStatus{})
	b.change(t, func(tx *store.Tx) error {
		return errors.Join(tx.Create(mailer), tx.Create(task("t1", mailer, 1, api.TaskState_RUNNING)))
	})
	b.editGit(t, func(r *skepv1.GitRecord) {
		r.Left = &skepv1.LeftServices{Services: []*skepv1.LeftService{{Id: mailer.GetId(), WasRemoved: true}}}
	})
	b.wantMain(t, "Remove shop_mailer", stackPage)
	form := url.Values{"action": {"removeleft"}, "stack": {"shop"}, "services": {"shop_mailer shop_web"}}
	wantTexts(t, b.plan(t, form), "skep rm --service shop_mailer<", "!remove service shop_web")
	b.wantOnlyOperators(t, form)

	sent := b.serveControl(func() {})
	form = url.Values{"action": {"dismissleft"}, "stack": {"shop"}}
	b.plan(t, form)
	b.wantOnlyOperators(t, form)
	b.wantRedirect(t, form, stackPage)
	wantRequest(t, &skepv1.ControlGitRequest{Stack: "shop", DismissLeft: true}, sent)
}

// TestRollbackOfOnlyChangedService returns to revision 1 of shop_web, and then to revision 2 again.
func TestRollbackOfOnlyChangedService(t *testing.T) {
	b := newShop(t)
	b.release(t, history.Author{Who: "cn=ann", Message: "Second"}, "V=2")
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", State: deployments.Failed, Revision: 2})
	rollBack := func(r deployments.Rollback, env ...string) {
		r.Run = &skepv1.Deployment{Stack: "shop", Person: &skepv1.Person{Who: "cn=ann"}}
		r.Target = &skepv1.RollbackTarget{Service: "shop_web", Revision: r.Restored}
		b.change(t, func(tx *store.Tx) error {
			next := model.Clone(tx.Snapshot().Service("id-shop_web"))
			next.Spec.GetTask().GetContainer().Env = env
			written := errors.Join(tx.Update(next), history.Record(tx, history.Author{Who: "cn=ann", Restores: true}))
			_, err := deployments.RecordRollback(tx, rand.Reader, r)
			return errors.Join(written, err)
		})
	}
	rollBack(deployments.Rollback{Undone: []uint64{2}, Restored: 1})
	wantTexts(t, b.page(t, pageOfOne), "Failed, undone")
	rollBack(deployments.Rollback{Undone: []uint64{3}, Restored: 2}, "V=2")
	wantTexts(t, b.page(t, pageOfOne), "!undone")
}
