package health_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// serviceScope is a scope with all services and tasks, or with none.
type serviceScope bool

func (s serviceScope) Sees(o model.Object) bool {
	_, isNode := o.(*api.Node)
	return isNode || bool(s)
}

func (serviceScope) Refuse(_, _ model.Object) error { return nil }

func TestDockerWriter(t *testing.T) {
	const fault = "a running container of Docker Engine can also write to /srv/pg"
	w := newWorld(t, nil)
	id := w.add(0, 1, "n1", running, running)
	w.report(1, "n1", &skepv1.NodeReport{Tasks: []*skepv1.TaskFault{
		{TaskId: id, Kind: skepv1.TaskFault_KIND_DOCKER_WRITER, Detail: fault, DockerContainers: []string{"0123456789ab"}},
	}})
	w.want(2, health.Degraded, "directory-two-writers: service web: on node n1, "+fault+
		". Two writers can corrupt the data: on that host, run `docker stop 0123456789ab`")
	for name, c := range map[string]struct {
		scope serviceScope
		want  string
	}{"its own service": {true, "ask an admin"}, "another service": {false, ""}} {
		in := w.input(2)
		in.State = in.State.For(c.scope)
		got := strings.Join(health.Evaluate(in, at(2)).GetProblems(), "\n")
		if !strings.Contains(got, c.want) || strings.Contains(got, "0123456789ab") || strings.Contains(got, "/srv/pg") != bool(c.scope) {
			t.Errorf("about %s, a scoped user reads %q", name, got)
		}
	}
	w.report(3, "n1", new(skepv1.NodeReport))
	w.want(4, health.Healthy)
}
