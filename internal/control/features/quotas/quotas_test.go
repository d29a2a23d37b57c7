package quotas_test

import (
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/quotas"
	"github.com/skep-dev/skep/internal/control/insight"
	core "github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestLimitsOfStacks(t *testing.T) {
	t.Parallel()
	team, o, state := fixture.Teams(t)
	l, ctx := quotas.New(state, rand.Reader), t.Context()
	tasks, cpus := int64(3), int64(1e9)
	if info, err := l.SetLimit(ctx,
		&skepv1.SetLimitRequest{Stack: "shop", Most: &skepv1.Amounts{NanoCpus: &cpus}, DryRun: true}); err != nil ||
		!slices.Equal(info.GetProblems(), []string{"service shop_web has no limit of cpus"}) {
		t.Errorf("a dry run tells %v, %v", info, err)
	}
	if list, err := l.ListLimits(ctx, new(skepv1.ListLimitsRequest)); err != nil || len(list.GetLimits()) != 0 {
		t.Errorf("a dry run left %v, %v", list, err)
	}
	for _, stack := range []string{"shop", "blog"} {
		if _, err := l.SetLimit(ctx, &skepv1.SetLimitRequest{Stack: stack, Most: &skepv1.Amounts{Tasks: &tasks}}); err != nil {
			t.Fatal(err)
		}
	}
	list, err := l.ListLimits(team, new(skepv1.ListLimitsRequest))
	if err != nil || len(list.GetLimits()) != 1 || list.GetLimits()[0].GetStack() != "shop" || list.GetLimits()[0].GetUsed().GetTasks() != 1 {
		t.Errorf("a team sees %v, %v", list, err)
	}
	_, err = l.SetLimit(ctx, &skepv1.SetLimitRequest{Stack: "shop", Lift: []string{"tasks"}})
	fixture.WantStatus(t, err, codes.InvalidArgument, "stack shop would have no limits…")
	_, err = l.SetLimit(ctx, &skepv1.SetLimitRequest{Stack: "a b", Most: &skepv1.Amounts{Tasks: &tasks}})
	fixture.WantStatus(t, err, codes.InvalidArgument, `"a b" is not the name of a stack…`)
	// Two of these fit. All at once, no more than two may come.
	var wg sync.WaitGroup
	errs := make([]error, 8)
	for i := range errs {
		wg.Go(func() {
			_, errs[i] = o.CreateService(team, &api.CreateServiceRequest{Spec: fixture.Spec("shop_" + string(rune('a'+i)))})
		})
	}
	wg.Wait()
	made := 0
	for _, err := range errs {
		if err == nil {
			made++
			continue
		}
		fixture.WantStatus(t, err, codes.PermissionDenied, "service shop_…")
	}
	if made != 2 {
		t.Errorf("%d services were made, 2 are allowed", made)
	}
	if _, err := l.RemoveLimit(ctx, &skepv1.RemoveLimitRequest{Stack: "shop"}); err != nil {
		t.Error(err)
	}
	_, err = l.RemoveLimit(ctx, &skepv1.RemoveLimitRequest{Stack: "shop"})
	fixture.WantStatus(t, err, codes.NotFound, "stack shop has no limits…")
}

// TestExplainHeldBack: who waits for stopping tasks of the stack is told so.
func TestExplainHeldBack(t *testing.T) {
	t.Parallel()
	one := int64(1)
	state := fixture.NewState(t, fixture.Node("n1", api.NodeRole_WORKER, api.NodeStatus_READY), fixture.Service("s", "shop_web"))
	stops := fixture.Task("t1", "gone", 1, api.TaskState_REMOVE, api.TaskState_RUNNING)
	stops.ServiceAnnotations = &api.Annotations{Name: "shop_old"}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return errors.Join(core.Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: &skepv1.Amounts{Tasks: &one}}),
			tx.Create(stops), tx.Create(fixture.Task("t2", "s", 1, api.TaskState_READY, api.TaskState_READY)))
	}); err != nil {
		t.Fatal(err)
	}
	resp, err := insight.New(state, fixture.Members{}).Explain(t.Context(), &skepv1.ExplainRequest{Target: "shop_web"})
	want := "0 of 1 tasks run: its tasks start when other tasks of stack shop have stopped: running both would exceed the stack's limit"
	if err != nil || !slices.Contains(resp.GetNotes(), want) {
		t.Errorf("explained by %q, %v", resp.GetNotes(), err)
	}
}
