package agent

import (
	"context"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// checkedWeb is a task with the defaults of 1.2 and the usual interval, whose container follows a script.
func checkedWeb(script string) *api.Task {
	t := web(api.TaskState_RUNNING)
	t.ServiceAnnotations.Labels = map[string]string{workload.DefaultsLabel: "1.2"}
	c := t.GetSpec().GetContainer()
	c.Command, c.Healthcheck = []string{script}, &api.HealthConfig{Test: []string{"CMD", "x"}, Retries: 2}
	return t
}

func TestHealthIsCheckedOnceTheTaskListens(t *testing.T) {
	for name, c := range map[string]struct {
		edit  func(*api.Task)
		early bool
	}{
		"a published port": {func(*api.Task) {}, true},
		"a start period": {func(t *api.Task) {
			check := t.GetSpec().GetContainer().GetHealthcheck()
			check.StartPeriod, check.StartInterval = durationpb.New(time.Hour), durationpb.New(20*time.Second)
		}, true},
		"not deployed by skep": {func(t *api.Task) { t.ServiceAnnotations.Labels = nil }, true},
		"no known port":        {func(t *api.Task) { t.Endpoint = nil }, false},
		"only UDP":             {func(t *api.Task) { t.GetEndpoint().GetSpec().GetPorts()[0].Protocol = api.PortConfig_UDP }, false},
	} {
		t.Run(name, func(t *testing.T) {
			withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
				task := checkedWeb("healthy after 0s")
				c.edit(task)
				r.assign(task)
				time.Sleep(10 * time.Second)
				r.want("t1", api.TaskState_STARTING, 1, 1) // although its check would pass
				e.on.Store(true)
				time.Sleep(time.Second)
				if !c.early {
					r.want("t1", api.TaskState_STARTING, 1, 1)
					time.Sleep(20 * time.Second)
				}
				r.want("t1", api.TaskState_RUNNING, 1, 1)
			})
		})
	}
}

func TestEarlyChecksFollowARegularOneAndARestart(t *testing.T) {
	withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
		r.assign(checkedWeb("healthy after 40s"))
		time.Sleep(33 * time.Second) // the first regular check fails
		r.halt()
		r.start()
		e.on.Store(true)
		time.Sleep(time.Second)
		r.want("t1", api.TaskState_STARTING, 1, 1)
		time.Sleep(8 * time.Second)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}

// slowChecks is an engine whose early checks take a while. It records when they began.
type slowChecks struct {
	*fake.Engine

	takes time.Duration
	mu    sync.Mutex
	began []time.Time
}

func (e *slowChecks) CheckEarly(ctx context.Context, ref string) (bool, error) {
	e.mu.Lock()
	e.began = append(e.began, time.Now())
	e.mu.Unlock()
	time.Sleep(e.takes)
	return e.Engine.CheckEarly(ctx, ref)
}

func TestEarlyChecksPauseAndEnd(t *testing.T) {
	for _, takes := range []time.Duration{0, 4 * time.Second} {
		withListeningNetworks(t, func(r *rig, e *listeningNetworks) {
			engine := &slowChecks{Engine: r.engine, takes: takes}
			r.halt()
			r.runs = engine
			r.start()
			e.on.Store(true)
			r.assign(checkedWeb("healthy after 1h"))
			time.Sleep(55 * time.Second)
			r.want("t1", api.TaskState_STARTING, 1, 1) // only one of its two retries is used
			engine.mu.Lock()
			defer engine.mu.Unlock()
			if n := len(engine.began); n < 4 || n > 20 || engine.began[n-1].Sub(engine.began[0]) > 30*time.Second {
				t.Fatalf("checks that take %s began at %v", takes, engine.began)
			}
			last := max(2*takes, earlyPauseFirst)
			for i, at := range engine.began[1:] {
				gap := at.Sub(engine.began[i])
				if gap < last {
					t.Errorf("checks that take %s: %s between two, want at least %s", takes, gap, last)
				}
				last = gap
			}
			time.Sleep(10 * time.Second)
			r.want("t1", api.TaskState_FAILED, 0, 1)
		})
	}
}
