package restartdelay

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

func labeled(value string) *api.Task {
	return &api.Task{Annotations: &api.Annotations{Labels: map[string]string{Label: value}}}
}

func TestDelayDoubles(t *testing.T) {
	var c Crashes
	for n, want := range []int{5, 5, 10, 20, 40, 60, 60} {
		c = Before(labeled(c.Add(&api.Node{Id: "n1"}).String()))
		if got := model.DefaultRestartDelay + c.Extra(); got != time.Duration(want)*time.Second {
			t.Errorf("after %d crashes: %s, want %d s", n+1, got, want)
		}
	}
}

func FuzzBefore(f *testing.F) {
	for _, value := range []string{"", "4,n1,boot", "x", "-1,,", "99999999999999999999,n1"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if extra := Before(labeled(value)).Extra(); extra < 0 || model.DefaultRestartDelay+extra > maxDelay {
			t.Errorf("%q adds %s", value, extra)
		}
	})
}
