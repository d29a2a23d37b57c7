package oom

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestCgroup(t *testing.T) {
	for name, c := range map[string]struct {
		files        map[string]string
		since        Counts
		v1, ownLimit bool
	}{
		"v2, limit":      {map[string]string{"memory.events": "oom 2\noom_kill 3\n"}, Counts{Overruns: 1}, false, true},
		"v2, node":       {map[string]string{"memory.events": "oom 0\noom_kill 3\n"}, Counts{}, false, false},
		"v2, node later": {map[string]string{"memory.events": "oom 2\noom_kill 3\n"}, Counts{Overruns: 2}, false, false},
		"v1, limit":      {map[string]string{"memory.max_usage_in_bytes": "990\n"}, Counts{}, true, true},
		"v1, node":       {map[string]string{"memory.max_usage_in_bytes": "500\n"}, Counts{}, true, false},
	} {
		group := Cgroup{Dir: t.TempDir(), V1: c.v1}
		c.files["memory.oom_control"] = "oom_kill_disable 0\noom_kill 3\n"
		c.files["memory.stat"] = "anon 5\nfile 90\nshmem 2\ninactive_anon 4\ntotal_rss 5\ntotal_rss_huge 3\ntotal_shmem 2\n"
		for file, text := range c.files {
			if err := os.WriteFile(filepath.Join(group.Dir, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := group.ReachedLimit(1000, c.since); got != c.ownLimit || group.Counts().Kills != 3 || group.Held() != 7 {
			t.Errorf("%s: reached its limit: %t; counts %v; holds %d", name, got, group.Counts(), group.Held())
		}
	}
}

func TestKilledNeedsTheSignalAndTheCount(t *testing.T) {
	end := func(script string) *os.ProcessState {
		c := exec.CommandContext(t.Context(), "sh", "-c", script)
		_ = c.Run() // it is meant to fail
		return c.ProcessState
	}
	const beforeKill, afterAllKills = Watch(-1), Watch(1 << 62)
	killed := end("kill -KILL $$")
	if !beforeKill.Killed(killed) || afterAllKills.Killed(killed) || beforeKill.Killed(end("exit 137")) || beforeKill.Killed(nil) {
		t.Error("only SIGKILL after a kill by the kernel is one")
	}
}
