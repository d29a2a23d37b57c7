package jobs

import (
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

func write(t *testing.T, state *replica.Memory, fn func(*store.Tx) error) {
	t.Helper()
	if _, err := state.Update(t.Context(), fn); err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func TestCommandHasTheSettingsOfItsService(t *testing.T) {
	db := fixture.Service("db", "shop_db", fixture.WithPorts(fixture.Port(api.PortConfig_INGRESS, 80, 80)),
		fixture.WithLabel(volumespec.StayLabel, "true"), fixture.WithLabel(netspec.EgressLabel, "none"), fixture.WithLabel(workload.ScaleLabel, "1..1"),
		fixture.WithLabel("traefik.enable", "true"), fixture.WithLabel("com.docker.stack.namespace", "shop"),
		fixture.WithContainer(func(c *api.ContainerSpec) {
			c.Command, c.Args, c.Hostname = []string{"entry"}, []string{"serve"}, "db"
			c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "{{.Service.Name}}-{{ .Task.Slot }}", Target: "/data"}}
		}))
	state := fixture.NewState(t, fixture.Cluster(), db)
	write(t, state, func(tx *store.Tx) error {
		return oldslots.Put(tx, &skepv1.SlotVolumes{Service: "shop_db", Slot: 2, Current: &skepv1.VolumeCopy{NodeId: "n7"}})
	})
	resp, err := New(state, rand.Reader).RunCommand(t.Context(), &skepv1.RunCommandRequest{ServiceId: "db", Command: []string{"dump"}})
	if err != nil {
		t.Fatal(err)
	}
	spec := state.View().Service(resp.GetServiceId()).GetSpec()
	c := spec.GetTask().GetContainer()
	got := fmt.Sprintln(c.GetCommand(), c.GetArgs(), c.GetHostname() == "", c.GetHealthcheck().GetTest(), c.GetMounts()[0].GetSource(),
		spec.GetTask().GetPlacement().GetConstraints(), len(spec.GetEndpoint().GetPorts()), spec.GetAnnotations().GetLabels())
	want := "[entry] [dump] true [NONE] shop_db-2 [] 0 " +
		"map[com.docker.stack.namespace:shop " + netspec.EgressLabel + ":none skep.run:shop_db]\n"
	if got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	if revisions := history.Of(state.View(), resp.GetServiceId()); len(revisions) > 0 {
		t.Error("the command has a revision, which a rollback of its stack would run again")
	}
}

func TestCommandOfFencedService(t *testing.T) {
	state := fixture.NewState(t, fixture.Cluster(), fixture.Service("db", "db", fixture.WithLabel(volumespec.FenceLabel, "true")),
		fixture.Task("t1", "db", 1, api.TaskState_SHUTDOWN, api.TaskState_RUNNING))
	run := func() error {
		_, err := New(state, rand.Reader).RunCommand(t.Context(), &skepv1.RunCommandRequest{ServiceId: "db", Command: []string{"dump"}})
		return err
	}
	wantError(t, run(), "next to its task t1")
	write(t, state, func(tx *store.Tx) error { return tx.Remove(model.Tasks, "t1") })
	if err := run(); err != nil {
		t.Fatal(err)
	}
	wantError(t, run(), "is still running")
}

// TestUpdateDuringRun checks that a run makes no update fail as out of sequence, that an update starts no run, and that
// a restored backup continues none.
func TestUpdateDuringRun(t *testing.T) {
	control, state := fixture.NewOps(t, nil, fixture.Cluster())
	spec := fixture.Spec("report", fixture.WithLabel(workload.ScheduleLabel, "@daily"), func(s *api.ServiceSpec) {
		s.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
	})
	created, err := control.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	id := created.GetService().GetId()
	read := fixture.Version(t, state, model.Services, id)
	if _, err := New(state, rand.Reader).StartRun(t.Context(), &skepv1.StartRunRequest{ServiceId: id}); err != nil {
		t.Fatal(err)
	}
	write(t, state, func(tx *store.Tx) error {
		return jobs.Decide(jobs.View{State: tx.Snapshot(), ServiceID: id, Clock: tx.Now()}, tx.Now()).Apply(tx, rand.Reader)
	})
	spec.GetTask().GetContainer().Env = []string{"A=1"}
	update := &api.UpdateServiceRequest{ServiceId: id, ServiceVersion: read, Spec: spec}
	updated, err := control.UpdateService(t.Context(), update)
	if n := updated.GetService().GetJobStatus().GetJobIteration().GetIndex(); err != nil || n != 1 {
		t.Errorf("the update returns %v and the iteration %d, want 1", err, n)
	}
	_, err = control.UpdateService(t.Context(), update)
	wantError(t, err, "out of sequence")

	saved, later := &api.Snapshot{Store: store.Encode(state.View())}, time.Now().Add(72*time.Hour)
	if err := statebackup.ResetSchedules(saved, state.View().Index(), rand.Reader, later); err != nil {
		t.Fatal(err)
	}
	restored := store.Decode(saved.GetStore(), state.View().Index())
	plan := jobs.Decide(jobs.View{State: restored, ServiceID: id, Clock: later}, later)
	if plan.Started != nil || plan.Skipped || !slices.ContainsFunc(plan.Record.GetRuns(), func(r *skepv1.JobRun) bool {
		return r.GetState() == jobs.Stopped
	}) {
		t.Errorf("after a restore, the record is %v", plan.Record)
	}
}

// TestCancelRun cancels a one-off command as users who are limited to one stack each.
func TestCancelRun(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	server := New(state, rand.Reader)
	command, err := server.RunCommand(t.Context(), &skepv1.RunCommandRequest{ServiceId: "s1", Command: []string{"dump"}})
	if err != nil {
		t.Fatal(err)
	}
	req := &skepv1.CancelRunRequest{ServiceId: command.GetServiceId()}
	decide := func() {
		write(t, state, func(tx *store.Tx) error {
			v := jobs.View{State: tx.Snapshot(), ServiceID: req.GetServiceId(), Clock: tx.Now(), Since: tx.Now()}
			return jobs.Decide(v, tx.Now()).Apply(tx, rand.Reader)
		})
	}
	decide()
	_, err = server.CancelRun(fixture.As(t.Context(), "bert"), req)
	wantError(t, err, "not found")
	_, err = server.CancelRun(anna, &skepv1.CancelRunRequest{ServiceId: "s1"})
	wantError(t, err, "is not a job")
	if resp, err := server.CancelRun(anna, req); err != nil || resp.GetNumber() != 1 || resp.GetServiceName() != command.GetServiceName() {
		t.Fatalf("got %v, %v", resp, err)
	}
	decide()
	if run := jobs.Newest(jobs.Find(state.View(), req.GetServiceId())); run.GetState() != jobs.Stopped || run.GetEnded() == nil {
		t.Errorf("the run is %v", run)
	}
	_, err = server.CancelRun(anna, req)
	wantError(t, err, "has no run in progress")
}
