package deploy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// secondsUntilFailure shows a watch a service of one replica each second. It returns -1 if the wait lasts until its timeout.
func secondsUntilFailure(w *watch, change func(second int, p *skepv1.RolloutProgress)) (int, error) {
	p := &skepv1.RolloutProgress{
		ServiceName: "web", Wanted: 1, Starting: 1, Monitor: durationpb.New(5 * time.Second),
		Rollout: &skepv1.Rollout{Id: 1, Phase: rollout.Succeeded},
	}
	start := time.Unix(1e9, 0)
	w.deadline = start.Add(DefaultTimeout)
	for second := 1; second < int(DefaultTimeout.Seconds()); second++ {
		change(second, p)
		if err := w.observe(p, start.Add(time.Duration(second)*time.Second)); err != nil {
			return second, err
		}
	}
	return -1, nil
}

// stoppedEvery stops a task that was never healthy at an interval in seconds.
func stoppedEvery(interval int) func(int, *skepv1.RolloutProgress) {
	return func(second int, p *skepv1.RolloutProgress) {
		if second%interval == 0 {
			p.Failures = append(p.Failures, &skepv1.TaskFailure{TaskId: fmt.Sprint(second), Text: "the advice", NeverHealthy: true})
		}
	}
}

func TestWaitEndsAfterFailedStarts(t *testing.T) {
	exitsEvery := func(interval int) func(int, *skepv1.RolloutProgress) {
		return func(second int, p *skepv1.RolloutProgress) {
			p.Running = 1
			if second%interval == 0 {
				p.Running, p.Restarted = 0, append(p.Restarted, &skepv1.TaskFailure{TaskId: fmt.Sprint(second), Text: "the advice"})
			}
		}
	}
	for name, c := range map[string]struct {
		change func(int, *skepv1.RolloutProgress)
		want   int
	}{
		"set-up service":              {exitsEvery(3), 9},
		"worker that exits regularly": {exitsEvery(20), -1},
		"time for three starts":       {stoppedEvery(20), 60},
		"time for two starts":         {stoppedEvery(105), 210},
	} {
		got, err := secondsUntilFailure(newWatch("id", verdict.Success), c.change)
		if got != c.want || err != nil && !strings.Contains(err.Error(), "the advice") {
			t.Errorf("%s: the wait ends after %d s, want %d: %v", name, got, c.want, err)
		}
	}
}
