package checks

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestList: what is missing is reported, probed again and forgotten when it is there; what is
// there is not asked again but where its answer does not last.
func TestList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var missing error         // under mu
		calls := map[string]int{} // under mu
		check := func(name string, minor bool, fresh time.Duration, probe func() error) Check {
			return Check{
				Name: name, Lost: name + " is lost", Remedy: "repair it", Minor: minor, Fresh: fresh,
				Probe: func(context.Context) error {
					mu.Lock()
					defer mu.Unlock()
					calls[name]++
					return probe()
				},
			}
		}
		fine := func() error { return nil }
		l := New(check("good", false, 0, fine), check("bad", false, 0, func() error { return missing }),
			check("slow", true, 0, func() error { return errors.New("as it is") }))
		missing = errors.New("not\nthere")
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- l.Run(ctx) }()
		synctest.Wait()
		if d := cmp.Diff([]string{"skep.lacks.bad=bad is lost: not there; repair it"}, l.Labels()); d != "" {
			t.Error(d)
		}
		if d := cmp.Diff([]Finding{
			{Name: "bad", Text: "bad is lost: not\nthere; repair it"},
			{Name: "slow", Text: "WARNING: slow is lost: as it is; repair it", Minor: true},
		}, l.Findings()); d != "" {
			t.Error(d)
		}
		<-l.Changed()
		mu.Lock()
		missing = nil
		mu.Unlock()
		time.Sleep(again + time.Second)
		<-l.Changed()
		if got := l.Labels(); len(got) > 0 {
			t.Errorf("repaired, but %v", got)
		}
		l.Add(check("clock", false, time.Minute, fine))
		time.Sleep(10*time.Minute + time.Second)
		mu.Lock()
		if d := cmp.Diff(map[string]int{"good": 1, "bad": 2, "slow": 22, "clock": 11}, calls); d != "" {
			t.Error(d)
		}
		mu.Unlock()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// TestProbeThatHangs: a probe without an answer fails its check and holds up no other.
func TestProbeThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		l := New(Check{Name: "disk", Lost: "disk", Remedy: "see", Probe: func(context.Context) error {
			<-release
			return nil
		}})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- l.Run(ctx) }()
		time.Sleep(probeTimeout + 2*time.Second)
		if d := cmp.Diff([]string{"skep.lacks.disk=disk: there is no answer; see"}, l.Labels()); d != "" {
			t.Error(d)
		}
		close(release)
		synctest.Wait()
		if got := l.Labels(); len(got) > 0 {
			t.Errorf("it answered, but %v", got)
		}
		cancel()
		<-ended
	})
}

func TestController(t *testing.T) {
	v1, v2 := t.TempDir(), t.TempDir()
	if err := os.Mkdir(filepath.Join(v1, "memory"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(v2, "cgroup.controllers"), []byte("cpu memory\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, root := range []string{v1, v2} {
		if err := probeController(root, "memory"); err != nil {
			t.Error(err)
		}
		if err := probeController(root, "pids"); err == nil {
			t.Errorf("%s has no pids controller", root)
		}
	}
}

// TestKernel runs every probe of the kernel: each says what is missing, or nothing.
func TestKernel(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	for _, c := range Kernel(ReadSystem("/")) {
		if err := c.Probe(t.Context()); err != nil && !c.Minor {
			t.Errorf("%s: %v", c.Name, err)
		}
	}
}
