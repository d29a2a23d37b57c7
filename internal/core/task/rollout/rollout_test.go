package rollout

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
)

func taskFailure() *skepv1.RolloutCause {
	return &skepv1.RolloutCause{Code: skepv1.RolloutCause_CODE_TASK_FAILED, TaskId: "t1"}
}

// inputs returns every input of a record, by name.
func inputs() map[string]func(*Record) {
	now := time.Unix(1e9, 0)
	on := func(f func(*skepv1.Rollout)) func(*Record) { return func(record *Record) { f(Current(record)) } }
	start := func(s Start) func(*Record) {
		return func(record *Record) {
			s.SpecVersion, s.Now = Current(record).GetLastSpecVersion()+1, now
			s.ServiceVersion = s.SpecVersion
			Supersede(record, s)
		}
	}
	return map[string]func(*Record){
		"update":             start(Start{Kind: Update}),
		"restore":            start(Start{Kind: Restore, Stable: true, SkipCanary: true}),
		"rollback":           start(Start{Kind: Rollback, Stable: true}),
		"automatic rollback": start(Start{Kind: AutomaticRollback, Stable: true, Trigger: taskFailure()}),
		"scale":              on(func(r *skepv1.Rollout) { Amend(r, r.GetLastSpecVersion()+1) }),
		"begin":              on(func(r *skepv1.Rollout) { Begin(r, false, now) }),
		"begin canaries":     on(func(r *skepv1.Rollout) { Begin(r, true, now) }),
		"canaries ready":     on(func(r *skepv1.Rollout) { ObserveCanaries(r, true) }),
		"canaries unready":   on(func(r *skepv1.Rollout) { ObserveCanaries(r, false) }),
		"promote":            on(func(r *skepv1.Rollout) { Promote(r) }),
		"pause":              on(func(r *skepv1.Rollout) { Pause(r, "admin") }),
		"resume":             on(func(r *skepv1.Rollout) { Resume(r) }),
		"force":              on(func(r *skepv1.Rollout) { Force(r) }),
		"fail":               on(func(r *skepv1.Rollout) { NoteFailure(r, taskFailure()); PauseForFailure(r) }),
		"complete":           on(func(r *skepv1.Rollout) { Complete(r, now) }),
		"succeed":            on(Succeed),
	}
}

// walk applies random inputs to a new record, and calls check after each with the record before it.
func walk(t *testing.T, check func(t *rapid.T, input string, before, after *Record)) {
	t.Helper()
	all := inputs()
	var names []string
	for name := range all {
		names = append(names, name)
	}
	slices.Sort(names)
	rapid.Check(t, func(t *rapid.T) {
		record := New()
		for _, name := range rapid.SliceOfN(rapid.SampledFrom(names), 30, 80).Draw(t, "inputs") {
			before := proto.CloneOf(record)
			all[name](record)
			check(t, name, before, record)
		}
	})
}

func TestVerdictsAreFinal(t *testing.T) {
	walk(t, func(t *rapid.T, input string, before, after *Record) {
		for _, r := range after.GetRollouts() {
			was := Find(before, r.GetId())
			if r != Current(after) && !Finished(r) {
				t.Fatalf("after %s, an earlier rollout has no verdict: %v", input, r)
			}
			if Finished(was) && (r.GetPhase() != was.GetPhase() || Verdict(r) != Verdict(was)) {
				t.Fatalf("%s changed the verdict of %v to that of %v", input, was, r)
			}
		}
		if n := len(after.GetRollouts()); n > kept {
			t.Fatalf("the record has %d rollouts", n)
		}
	})
}

func TestCommandsChangeOnlyWhatTheyName(t *testing.T) {
	walk(t, func(t *rapid.T, input string, before, after *Record) {
		was, r := Current(before), Current(after)
		switch input {
		case "scale", "pause", "resume", "force":
			if r.GetId() != was.GetId() || r.GetPhase() != was.GetPhase() || Verdict(r) != Verdict(was) {
				t.Fatalf("%s changed %v to %v", input, was, r)
			}
		}
		switch input {
		case "scale", "promote", "canaries ready", "canaries unready":
			if r.GetPaused() != was.GetPaused() || r.GetPausedBy() != was.GetPausedBy() {
				t.Fatalf("%s changed the pause of %v to that of %v", input, was, r)
			}
		}
	})
}

// The migration of a service without a record sees only its update status.
func TestStatusSurvivesAdoption(t *testing.T) {
	walk(t, func(t *rapid.T, _ string, _, record *Record) {
		status := Status(Current(record))
		if adopted := Status(FromStatus(status)); !proto.Equal(status, adopted) {
			t.Fatalf("the status %v is adopted as %v", status, adopted)
		}
	})
}

func TestLoadAdoptsAStatusWithoutARecord(t *testing.T) {
	all := inputs()
	record := New()
	for _, name := range []string{"succeed", "update", "begin", "pause"} {
		all[name](record)
	}
	service := &api.Service{Id: "s1", SpecVersion: &api.Version{Index: 1}, UpdateStatus: Status(Current(record))}
	change, _ := Change(nil, service, record)
	stored, _ := change.Object.(*api.Resource)
	if got := Load(stored, service); !proto.Equal(got, record) {
		t.Errorf("the record %v is loaded as %v", record, got)
	}

	service.SpecVersion.Index = 2
	service.UpdateStatus.State, service.UpdateStatus.Message = api.UpdateStatus_ROLLBACK_STARTED, rolledBack+taskFailed+"t7"
	got := Load(stored, service)
	if r := Current(got); r.GetId() != 3 || r.GetKind() != AutomaticRollback || r.GetTrigger().GetTaskId() != "t7" {
		t.Errorf("after an automatic rollback: %v", r)
	}
	if r := Find(got, 2); r.GetPhase() != Failed {
		t.Errorf("the update that was rolled back: %v", r)
	}
}
