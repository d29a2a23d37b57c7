package health_test

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// A long list of problems is shortened, but all services that it concerns are degraded, and named for notifications.
func TestManyProblems(t *testing.T) {
	const services = 30
	w := newWorld(t, nil)
	template, report := w.state.Task(w.add(0, 1, "n1", running, running)), new(skepv1.NodeReport)
	for i := range services {
		name, service, task := fmt.Sprint("app", i), model.Clone(w.state.Service("s")), model.Clone(template)
		service.Id, service.Spec.Annotations.Name = name, name
		task.Id, task.ServiceId, task.ServiceAnnotations = name, name, service.GetSpec().GetAnnotations()
		w.put(0, service)
		w.put(0, task)
		report.Tasks = append(report.Tasks, &skepv1.TaskFault{TaskId: name, Kind: skepv1.TaskFault_KIND_HEALTH_CHECK})
	}
	w.observer.Report("n1", report, at(1))
	in := w.input(20)
	in.AllNames = true
	r, named := evaluate(t, in, at(20)), 0
	for _, v := range r.GetServices()[:services] {
		if v.GetHealth() != health.Degraded {
			t.Errorf("%s is %s", v.GetName(), v.GetHealth())
		}
	}
	for _, p := range r.GetDetails() {
		named += len(p.GetNames())
	}
	if len(r.GetDetails()) != 21 || named != services {
		t.Errorf("the problems name %d services: %q", named, r.GetProblems())
	}
}

func TestSubjectsAndKeys(t *testing.T) {
	w := newWorld(t, nil)
	in := w.input(0)
	quorum := health.Type{Code: problemcode.QuorumAtRisk, Kind: health.OfSwarm}.Plain("2 of 3 managers are reachable", "add one")[0]
	if key := problemcode.Key(quorum, ""); key != "quorum-at-risk/ of  managers are reachable" {
		t.Errorf("the key of 1.1.0 has changed to %q", key)
	}
	for want, p := range map[string]*skepv1.Problem{
		"the swarm: 2 of 3 managers are reachable": quorum,
		"service db: tasks keep crashing":          {Code: problemcode.CrashLoop, Kind: health.OfServices, Names: []string{"db"}},
		"2 services (a, b): a backup is late":      {Code: problemcode.BackupLate, Kind: health.OfServices, Names: []string{"b", "a"}},
		"nodes a (1), b (2): down":                 {Code: problemcode.NodeDown, Kind: health.OfNodes, Names: []string{"a (1)", "b (2)"}},
		"stack shop: the deployment failed":        {Code: problemcode.DeploymentFailed, Kind: health.OfSwarm, Names: []string{"shop"}},
		"stack shop: a commit is held": {
			Code: problemcode.GitCommitHeld, Kind: health.OfServices, Names: []string{model.GitJobPrefix + "shop"},
		},
	} {
		in.Extra = []*skepv1.Problem{p}
		if health.Evaluate(in, at(0)); p.GetSubject()+": "+p.GetHeadline() != want {
			t.Errorf("got %v, want %s", p, want)
		}
	}
}
