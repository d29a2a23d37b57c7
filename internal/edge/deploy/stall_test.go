package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/verdict"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// afterProxy returns a deployment that has created proxy, with a variable. The service app depends on it, and auth does not.
func afterProxy(variable string) *Deployment {
	p := New(nil, nil, &compose.Stack{Services: []compose.Service{
		{Key: "proxy"}, {Key: "app", After: []string{"proxy"}, Optional: []string{"proxy"}}, {Key: "auth"},
	}}, Options{})
	p.ids["proxy"], p.ready = "id", map[string]*readyService{}
	for _, s := range p.stack.Services {
		p.ready[s.Key] = &readyService{spec: swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{Env: []string{variable}}, Networks: []swarm.NetworkAttachmentConfig{{Aliases: []string{s.Key}}},
		}}}
	}
	return p
}

func TestDependencyThatNeedsItsDependent(t *testing.T) {
	const never, advice = 1000, "if it needs app to become healthy, remove proxy from services.app.depends_on"
	for name, c := range map[string]struct {
		variable, existing string
		required           bool
		stopped, want      int
	}{
		"URL":                {variable: "A=http://app/health", stopped: never, want: 21},
		"port":               {variable: "A=app:80", stopped: never, want: 21},
		"user name":          {variable: "A=postgres://app:1234@db/app", stopped: never, want: 151},
		"task is stopped":    {stopped: 90, want: 90},
		"health is required": {variable: "A=app:80", required: true, stopped: never, want: -1},
		"dependent exists":   {variable: "A=app:80", existing: "digest", stopped: never, want: -1},
	} {
		p, w := afterProxy(c.variable), newWatch("id", verdict.Started)
		app := p.stack.Services[1]
		if p.ready["app"].replaces = c.existing; c.required {
			app.Optional = nil
		}
		w.Stall = p.newStall(app, "proxy")
		got, err := secondsUntilFailure(w, stoppedEvery(c.stopped))
		if said := fmt.Sprint(w.Progress, err); got != c.want || strings.Contains(said, advice) != (c.existing == "") {
			t.Errorf("%s: the wait ends after %d s, want %d: %s", name, got, c.want, said)
		}
	}
}

func TestNeededServiceComesFirst(t *testing.T) {
	for variable, want := range map[string]string{"A=auth": "app", "A=http://auth": "auth"} {
		p := afterProxy(variable)
		if left := p.stack.Services[1:]; left[p.next(left)].Key != want {
			t.Errorf("with %s, %s is not deployed next", variable, want)
		}
	}
}
