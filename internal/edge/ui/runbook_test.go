package ui_test

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestSkipBackup(t *testing.T) {
	b, db := newShop(t), ofShop("db")
	b.connect(t, &skepv1.GitStatus{})
	sent := b.serveControl(func() {
		b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Attempt: "first", Commit: &skepv1.GitCommit{Id: "1"}, SkippedBackup: true})
	})
	form := url.Values{"action": {"sync"}, "stack": {"shop"}}
	wantTexts(t, b.plan(t, form), "!Skip the backup")
	db.Spec.Annotations.Labels[volumespec.BeforeDeployLabel] = "true"
	b.change(t, func(tx *store.Tx) error { return tx.Create(db) })
	wantTexts(t, b.plan(t, form), "Skip the backup", "!--skip-backup")
	form.Set("skipbackup", "on")
	wantTexts(t, b.plan(t, form), "skep git sync shop --skip-backup", `!type="hidden" name="skipbackup"`)
	b.wantRedirect(t, form, "deployment?id=one&name=shop")
	wantRequest(t, &skepv1.ControlGitRequest{Stack: "shop", SkipBackup: true}, sent)
	wantTexts(t, b.page(t, pageOfOne), "BackupSkipped")
}

func TestRunbook(t *testing.T) {
	b, at := newShop(t), timestamppb.New(time.Now().Add(-3*time.Minute))
	backups := []*skepv1.DeploymentBackup{{Service: "shop_db", Slot: 1, Snapshot: "4f2a91c7aaaa", Time: at}}
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", DeploymentId: "run", State: deployments.Failed, Backups: backups})
	b.change(t, func(tx *store.Tx) error {
		h := deployments.Histories().Get(tx.Snapshot(), "shop")
		h.DataChanges = []*skepv1.DataChange{{DeploymentId: "run", At: at, Revision: 1, Backups: backups, Begun: true}}
		return deployments.Histories().Put(tx, rand.Reader, "shop", h)
	})
	wantTexts(t, b.page(t, pageOfOne), "Backup4f2a91c7 of shop_db", "(3 minutes old)", "<samp>skep volume restore shop_db --backup 4f2a91c7")

	b.change(t, func(tx *store.Tx) error {
		db := ofShop("db")
		db.Spec.GetReplicated().Replicas = 1
		failed := task("t1", db, 1, api.TaskState_REJECTED)
		failed.Status.Err, failed.Status.Timestamp = "no such image", timestamppb.New(time.Now().Add(-time.Hour))
		return errors.Join(tx.Create(db), tx.Create(failed))
	})
	b.wantMain(t, "Steps to restore the data", stackPage, pageOfOne)
	wantTexts(t, b.page(t, pageOfOne), `#further"`, `id="further"`)
	commit := &skepv1.GitCommit{Id: "1"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_FAILED, Head: commit, Attempted: commit, Error: "exit 3", SummaryId: "one"})
	wantTexts(t, b.page(t, "overview"), "exit 3", "Steps to restore the data")

	b.serve("POST /skep/v1/stacks/{name}/return", nil, func(*http.Request) (proto.Message, error) {
		w := &skepv1.Runbook{Text: "It is in a backup.", Steps: []*skepv1.RunbookStep{{Title: "stop", Commands: []string{"skep scale x=0"}}}}
		return &skepv1.ReturnStackToResponse{Number: 1, Details: &skepv1.RollbackDetails{Runbook: w}}, nil
	})
	wantTexts(t, b.plan(t, url.Values{"action": {"stackback"}, "stack": {"shop"}}), "It is in a backup.", "1. Stop<samp>skep scale x=0")
}
