package health_test

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/health"
	"github.com/skep-dev/skep/internal/core/model"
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
