package verdict

import (
	"reflect"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
)

func TestCombine(t *testing.T) {
	open, reached := Verdict{}, Verdict{State: deployments.Deployed}
	missed := func(state deployments.State, text string) Verdict {
		return Verdict{State: state, Failures: []*deployments.Failure{{Arguments: []string{text}}}}
	}
	failed, paused := missed(deployments.Failed, "a"), missed(deployments.Stopped, "b")
	for name, c := range map[string]struct {
		each []Verdict
		want Verdict
	}{
		"no service":            {want: reached},
		"all reached":           {[]Verdict{reached, reached}, reached},
		"one open":              {[]Verdict{open, reached}, open},
		"a failure ends it":     {[]Verdict{open, failed, reached}, failed},
		"a pause and a failure": {[]Verdict{failed, paused, failed}, missed(deployments.Stopped, "a\nb\na")},
	} {
		var watches []Watch
		for _, v := range c.each {
			watches = append(watches, Watch{Verdict: v})
		}
		if got := Combine(watches); got.State != c.want.State || got.Reason() != c.want.Reason() {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestJudgeLeavesEarlierWatchesAlone(t *testing.T) {
	after := func(w Watch, failedTasks ...string) Watch {
		p := &skepv1.RolloutProgress{ServiceName: "web", Wanted: 1}
		for _, id := range failedTasks {
			p.Failures = append(p.Failures, &skepv1.TaskFailure{TaskId: id})
		}
		return Judge(w, p, time.Time{}, time.Unix(1e9, 0))
	}
	base := after(Watch{}, "a", "b", "c")
	first := after(base, "d")
	after(base, "e")
	if again := after(first, "d"); !reflect.DeepEqual(again.exits, first.exits) {
		t.Errorf("got %+v, want %+v", again.exits, first.exits)
	}
}

// A client that has lost the managers must not wait without end because of what it saw last.
func TestOutageCountsAgainstLimit(t *testing.T) {
	now := time.Unix(1e9, 0)
	stopping := Judge(Watch{}, &skepv1.RolloutProgress{ServiceName: "web", Wanted: 1, AwaitsStop: true}, time.Time{}, now)
	l := Limit{Deadline: now}
	for i, w := range []Watch{stopping, stopping, AfterOutage(stopping), AfterOutage(stopping)} {
		l = Extend(l, []Watch{w}, now.Add(time.Duration(i)*time.Minute))
	}
	if got := l.Deadline.Sub(now); got != 2*time.Minute {
		t.Errorf("the limit has grown by %v", got)
	}
}
