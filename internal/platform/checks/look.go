package checks

import (
	"context"
	"errors"
	"sync"
)

// State is the outcome of one check.
type State string

// Outcomes of a check.
const (
	OK      State = "ok"
	Warning State = "warning" // performance or security is degraded
	Missing State = "missing" // something does not work
	Unknown State = "unknown" // the check requires root
)

// Result is the result of one check.
type Result struct {
	Name  string `json:"name"`
	State State  `json:"state"`
	// Text describes what was found, or the impact and cause of a failure.
	Text string `json:"text"`
	// Remedy describes how to fix a failure; it is empty if the check passed.
	Remedy string `json:"remedy,omitempty"`
}

// ErrUnseen is returned by a probe that lacks the privileges to run.
var ErrUnseen = errors.New("only root can see it")

// Look probes each check once and returns the results in the same order.
func Look(ctx context.Context, list []Check) []Result {
	out := make([]Result, len(list))
	var probes sync.WaitGroup
	for i, c := range list {
		probes.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			answer := make(chan error, 1)
			go func() { answer <- c.Probe(ctx) }()
			select {
			case err := <-answer:
				out[i] = c.result(err)
			case <-ctx.Done(): // a hung probe's goroutine leaks until the process exits
				out[i] = c.result(errors.New("there is no answer"))
			}
		})
	}
	probes.Wait()
	return out
}

func (c *Check) result(err error) Result {
	r := Result{Name: c.Name, State: OK, Text: c.For}
	switch {
	case err == nil:
		if c.Seen != nil {
			r.Text = c.Seen()
		}
		return r
	case errors.Is(err, ErrUnseen):
		r.State, r.Text = Unknown, ErrUnseen.Error()
		return r
	case c.Minor:
		r.State = Warning
	default:
		r.State = Missing
	}
	r.Text, r.Remedy = c.lostFor(err)+": "+err.Error(), c.remedyFor(err)
	return r
}

// remedyError is an error that overrides the remedy of its check.
type remedyError struct {
	error

	remedy string
}

// WithRemedy wraps a probe's error with a remedy that overrides Check.Remedy.
func WithRemedy(err error, remedy string) error { return &remedyError{err, remedy} }

func (m *remedyError) Unwrap() error { return m.error }

// remedyFor returns the remedy for err.
func (c *Check) remedyFor(err error) string {
	if m, ok := errors.AsType[*remedyError](err); ok {
		return m.remedy
	}
	return c.Remedy
}

// lostError is an error that overrides the impact of its check.
type lostError struct {
	error

	lost string
}

func (m *lostError) Unwrap() error { return m.error }

// lostFor returns the impact of err.
func (c *Check) lostFor(err error) string {
	if m, ok := errors.AsType[*lostError](err); ok {
		return m.lost
	}
	return c.Lost
}
