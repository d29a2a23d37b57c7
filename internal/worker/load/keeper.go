package load

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

const (
	// Every is the sampling interval.
	Every = 10 * time.Second
	// rescanSamples is the number of samples between scans of the host's network interfaces.
	rescanSamples = 30
	// maxKept bounds the containers tracked. Those that exited earliest are evicted first, running ones never.
	maxKept = 1000
)

// Keeper collects and stores the usage history of a node and its containers.
type Keeper struct {
	running  func() []runtime.RunningContainer
	dataRoot string
	week     *usagelog.Log

	// Owned by Run.
	reader *reader
	links  map[string]bool
	before moment // of the last sample

	mu         sync.Mutex
	step       int64 // of the last sample
	node       subject
	containers map[string]*subject // by id
}

// subject tracks the node or one container. Only Run's goroutine writes it, holding the mutex for fields that Answer
// reads.
type subject struct {
	runtime.RunningContainer

	history history
	counted counters
	at      moment // when it was last counted
	runs    bool
}

// moment is a time since the daemon started; ok is false for never.
type moment struct {
	time.Duration

	ok bool
}

// New returns a Keeper that also adds its samples to week. It reports the space on the disk of dataRoot.
func New(containers runtime.Lister, dataRoot string, week *usagelog.Log) *Keeper {
	k := newKeeper(containers.Running, "", week)
	k.dataRoot = dataRoot
	return k
}

func newKeeper(running func() []runtime.RunningContainer, root string, week *usagelog.Log) *Keeper {
	return &Keeper{running: running, week: week, reader: newReader(root), containers: map[string]*subject{}}
}

// Run takes samples until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	start := time.Now()
	tick := time.NewTicker(Every)
	defer tick.Stop()
	for n := 0; ; n++ {
		if n%rescanSamples == 0 {
			k.links = outerLinks()
		}
		k.sample(time.Since(start))
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// sample reads all counters, at a time since the start.
func (k *Keeper) sample(now time.Duration) {
	step := int64((now + Every/2) / Every) // ticks come a little late
	last := k.before
	k.before = moment{now, true}
	k.count(&k.node, k.reader.machine(k.links), step, last, false)
	running := k.running()
	seen := make(map[string]bool, len(running))
	for _, c := range running {
		seen[c.ID] = true
		t := k.containers[c.ID]
		if t == nil {
			t = new(subject)
			k.mu.Lock()
			k.containers[c.ID] = t
			k.mu.Unlock()
		}
		fresh := t.Pid != c.Pid || !t.at.ok
		k.mu.Lock()
		t.RunningContainer, t.runs = c, true
		k.mu.Unlock()
		k.count(t, k.reader.container(c), step, last, fresh)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.step = step
	for id, t := range k.containers {
		t.runs = seen[id]
		if t.history.next <= step-kept {
			delete(k.containers, id)
		}
	}
	k.forget()
}

// forget evicts the containers that exited earliest if there are more than maxKept.
func (k *Keeper) forget() {
	if len(k.containers) <= maxKept {
		return
	}
	var ended []*subject
	for _, t := range k.containers {
		if !t.runs {
			ended = append(ended, t)
		}
	}
	slices.SortFunc(ended, func(a, b *subject) int { return cmp.Compare(a.history.next, b.history.next) })
	for _, t := range ended[:min(len(ended), len(k.containers)-maxKept)] {
		delete(k.containers, t.ID)
	}
}

// count records t's usage since its previous reading. last is the time of the previous sampling round. fresh marks a
// container whose process started after that. Its counters may have restarted at zero or continued, because a
// restarted container can keep its network namespace.
func (k *Keeper) count(t *subject, now counters, step int64, last moment, fresh bool) {
	since, before := t.at, t.counted
	t.at, t.counted = k.before, now
	if fresh {
		since = last
	}
	s := unknownSample()
	if now.memory >= 0 {
		s.memory = newFigure((uint64(now.memory) + memoryUnit/2) / memoryUnit)
	}
	steps := int64(1)
	if since.ok && k.before.Duration > since.Duration {
		took := k.before.Duration - since.Duration
		rate := func(before, now int64, each float64) figure {
			switch {
			case now < 0 || before < 0 && !fresh:
				return unknown
			case now < before && !fresh: // an interface was removed, along with its counters
				return unknown
			case now < before || before < 0:
				before = 0
			}
			return newFigure(uint64(float64(now-before)/took.Seconds()*each + 0.5))
		}
		s.cpu = rate(before.cpu, now.cpu, cpuUnit/1e9)
		s.received, s.sent = rate(before.received, now.received, 1), rate(before.sent, now.sent, 1)
		steps = max(int64((took+Every/2)/Every), 1)
	}
	if isLocked := t.ID != "" && t.Name == t.ID; !isLocked { // until the node has its keys, nobody knows whose container it is
		k.week.AddSample(subjectOf(t.RunningContainer), s.forWeek())
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	t.history.add(step, steps, s)
}

// Answer returns the usage history that q selects.
func (k *Keeper) Answer(q *skepv1.LoadQuery) *skepv1.LoadAnswer {
	n := min(int(q.GetFigures()), kept)
	k.mu.Lock()
	defer k.mu.Unlock()
	out := &skepv1.LoadAnswer{Node: k.node.history.hour(k.step, n)}
	for _, t := range k.containers {
		if len(q.GetServiceIds()) > 0 && !slices.Contains(q.GetServiceIds(), t.ServiceID) || t.history.next <= k.step+1-int64(n) {
			continue
		}
		out.Containers = append(out.Containers, &skepv1.ContainerLoad{
			Name: t.Name, TaskId: t.TaskID, ServiceId: t.ServiceID, Running: t.runs, Hour: t.history.hour(k.step, n),
		})
	}
	slices.SortFunc(out.Containers, func(a, b *skepv1.ContainerLoad) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return out
}
