package oom

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Cgroup is a cgroup of the memory controller, together with those below it.
type Cgroup struct {
	Dir string
	V1  bool
}

// Counts are what has happened in a cgroup since it was made.
type Counts struct {
	// Kills counts the processes that the kernel has killed, for any shortage.
	Kills int64
	// Overruns counts how often the cgroup's own limit has left no memory. Only cgroup v2 has it.
	Overruns int64
}

// Counts returns the current counts.
func (c Cgroup) Counts() (n Counts) {
	if !c.V1 {
		events := filepath.Join(c.Dir, "memory.events")
		return Counts{Kills: field(events, "oom_kill"), Overruns: field(events, "oom")}
	}
	c.walk(func(dir string) { n.Kills += field(filepath.Join(dir, "memory.oom_control"), "oom_kill") })
	return n
}

// ReachedLimit reports whether the cgroup's own limit, in bytes, explains the kills since some counts. On cgroup v1 it
// does if the cgroup has ever come close to it.
func (c Cgroup) ReachedLimit(limit int64, since Counts) bool {
	if c.V1 {
		return limit > 0 && c.Peak() >= limit-limit/10
	}
	return c.Counts().Overruns > since.Overruns
}

// Held returns the bytes that the kernel cannot take back without swapping. They exclude the cache of files.
func (c Cgroup) Held() int64 {
	stat := filepath.Join(c.Dir, "memory.stat")
	if c.V1 {
		return field(stat, "total_rss") + field(stat, "total_shmem")
	}
	return field(stat, "anon") + field(stat, "shmem")
}

// Peak returns the most bytes that the cgroup has used, with the cache of files. Cgroup v2 has it since Linux 5.19.
func (c Cgroup) Peak() int64 {
	if c.V1 {
		return number(filepath.Join(c.Dir, "memory.max_usage_in_bytes"))
	}
	return number(filepath.Join(c.Dir, "memory.peak"))
}

// ShiftScores changes the score of the processes that have a given one. Those that have chosen their own keep it.
func (c Cgroup) ShiftScores(from, to int) {
	c.walk(func(dir string) {
		procs, _ := os.ReadFile(filepath.Join(dir, "cgroup.procs")) // it may be gone
		for text := range strings.FieldsSeq(string(procs)) {
			if pid, err := strconv.Atoi(text); err == nil && number(scorePath(pid)) == int64(from) {
				_ = SetScore(pid, to) // it may have ended, and a score is only a preference
			}
		}
	})
}

func (c Cgroup) walk(visit func(dir string)) {
	_ = filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error { // a cgroup that is gone has nothing
		if err == nil && d.IsDir() {
			visit(path)
		}
		return nil
	})
}
