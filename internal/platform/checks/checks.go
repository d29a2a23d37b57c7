// Package checks lists a node's host requirements, such as kernel features, free disk space, a correct clock and a
// firewall that lets traffic through.
//
// A component that depends on the host adds a Check. A List probes the checks and reports each failure with its
// impact and remedy, in `docker info` and through engine labels to the managers, where the scheduler and
// `skep status` use them. Failed checks are probed again, so a fix is detected without a restart.
//
// Look runs the same checks once for `skep check`, along with the preflight checks. A System supplies remedies
// for the host's distribution.
package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

const (
	// again is the interval at which failed checks are retried.
	again = 30 * time.Second
	// probeTimeout is the probe timeout. A probe that hangs counts as failed until it returns.
	probeTimeout = 20 * time.Second
	// warningPrefix begins the text of a minor finding.
	warningPrefix = "WARNING: "
)

// A Check tests one host requirement.
type Check struct {
	// Name is one lowercase word. It must never change, because managers of other versions identify the check by it.
	Name string
	// For describes the requirement's purpose and is shown when the check passes: "overlay networks". Seen, if not
	// nil, returns details that are only known after probing, and is shown instead.
	For  string
	Seen func() string
	// Lost describes the impact of a failure, as a sentence: "overlay networks do not work".
	Lost string
	// Remedy describes how to fix a failure: "install the kernel module vxlan".
	Remedy string
	// Minor means that a failure only degrades performance or security. It is reported locally, not to the managers.
	Minor bool
	// Reported sends a minor failure to the managers as well, which know whether it matters to the swarm.
	Reported bool
	// Fresh is how long a successful result is cached; zero means for the life of the process.
	Fresh time.Duration
	// Retry is how long a failure is cached; zero means 30 s.
	Retry time.Duration
	// Probe returns nil if the requirement is met. The error text must be stable while the cause is, because each
	// change is propagated to the swarm, so omit figures that vary. Probe may be called from any goroutine, but never
	// concurrently.
	Probe func(ctx context.Context) error
}

// A Finding is a check that failed.
type Finding struct {
	Name string
	// Text gives the impact, cause and remedy. For minor findings it begins with "WARNING:", like Docker's warnings,
	// which `docker info` shows and `skep status` omits.
	Text  string
	Minor bool
	// Reported is that of the check.
	Reported bool
}

// List is the set of checks for this host. It is safe for concurrent use, and a nil List is empty.
type List struct {
	changed chan struct{} // signaled when the result of Labels changes
	added   chan struct{} // signaled when checks are added

	mu      sync.Mutex
	entries []*entry
}

// entry is a check and its latest result. List.mu guards all fields but Check.
type entry struct {
	Check
	failed  string    // reason for the failure; empty if it passed
	remedy  string    // remedy for that failure
	lost    string    // impact of that failure
	due     time.Time // of the next probe; zero is never
	probing bool
}

// New returns a List of these checks. Nothing is probed before Run.
func New(checks ...Check) *List {
	l := &List{changed: make(chan struct{}, 1), added: make(chan struct{}, 1)}
	l.Add(checks...)
	return l
}

// Add adds checks and schedules them to be probed immediately.
func (l *List) Add(checks ...Check) {
	l.mu.Lock()
	for _, c := range checks {
		l.entries = append(l.entries, &entry{Check: c, due: time.Unix(0, 0)})
	}
	l.mu.Unlock()
	notify(l.added)
}

// Run probes until ctx ends.
func (l *List) Run(ctx context.Context) error {
	if l == nil {
		return nil
	}
	var probes sync.WaitGroup
	defer probes.Wait()
	ended := make(chan struct{}, 1)
	for {
		next := l.begin(time.Now(), func(e *entry) {
			probes.Go(func() {
				l.probe(ctx, e)
				notify(ended)
			})
		})
		timer := time.NewTimer(next)
		select {
		case <-ctx.Done():
		case <-timer.C:
		case <-l.added:
		case <-ended: // it may be due again sooner than the others
		}
		timer.Stop()
		if ctx.Err() != nil {
			return nil
		}
	}
}

// begin starts the probes that are due and returns the time until the next one.
func (l *List) begin(now time.Time, start func(*entry)) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	next := time.Hour
	for _, e := range l.entries {
		switch {
		case e.probing || e.due.IsZero():
		case e.due.After(now):
			next = min(next, e.due.Sub(now))
		default:
			e.probing = true
			start(e)
		}
	}
	return next
}

// probe runs one check and records the result. A probe that times out is recorded as failed until it returns its
// own result.
func (l *List) probe(ctx context.Context, e *entry) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	slow := time.AfterFunc(probeTimeout+time.Second, func() { l.note(e, errors.New("there is no answer")) })
	err := e.Probe(ctx)
	slow.Stop()
	if err != nil && ctx.Err() != nil && context.Cause(ctx) != context.DeadlineExceeded { //nolint:errorlint // the cause is never wrapped
		return // the node is shutting down; the error is not about the host
	}
	l.note(e, err)
	l.mu.Lock()
	defer l.mu.Unlock()
	e.probing = false
	switch {
	case err != nil:
		e.due = time.Now().Add(cmp.Or(e.Retry, again))
	case e.Fresh > 0:
		e.due = time.Now().Add(e.Fresh)
	default:
		e.due = time.Time{}
	}
}

func (l *List) note(e *entry, err error) {
	why, remedy, lost := "", "", ""
	if err != nil {
		why, remedy, lost = err.Error(), e.remedyFor(err), e.lostFor(err)
	}
	l.mu.Lock()
	news := e.failed != why
	e.failed, e.remedy, e.lost = why, remedy, lost
	l.mu.Unlock()
	if news && (!e.Minor || e.Reported) {
		notify(l.changed)
	}
}

// Findings returns the checks that failed when last probed, in the order of the list.
func (l *List) Findings() []Finding {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []Finding
	for _, e := range l.entries {
		if e.failed != "" {
			text := fmt.Sprintf("%s: %s; %s", e.lost, e.failed, e.remedy)
			if e.Minor {
				text = warningPrefix + text
			}
			out = append(out, Finding{Name: e.Name, Text: text, Minor: e.Minor, Reported: e.Reported})
		}
	}
	return out
}

// Labels returns the engine labels, as key=value, that report failed checks to the managers.
func (l *List) Labels() []string {
	var out []string
	for _, f := range l.Findings() {
		if !f.Minor || f.Reported {
			text := strings.TrimPrefix(f.Text, warningPrefix)
			out = append(out, nodespec.LacksLabel+f.Name+"="+strings.ReplaceAll(text, "\n", " "))
		}
	}
	slices.Sort(out)
	return out
}

// Changed returns a channel that is signaled when the result of Labels changes.
func (l *List) Changed() <-chan struct{} {
	if l == nil {
		return nil
	}
	return l.changed
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signaled
	}
}
