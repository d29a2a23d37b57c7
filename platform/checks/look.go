package checks

import (
	"context"
	"errors"
	"sync"
)

// State says how one look at a machine ended.
type State string

// How a look can end.
const (
	OK      State = "ok"
	Warning State = "warning" // something is slower or weaker
	Missing State = "missing" // something does not work
	Unknown State = "unknown" // only root can see it
)

// Result is what a look found.
type Result struct {
	Name  string `json:"name"`
	State State  `json:"state"`
	// Text says what is there, or what does not work and why.
	Text string `json:"text"`
	// Remedy says what a person can do; empty where nothing is wrong.
	Remedy string `json:"remedy,omitempty"`
}

// ErrUnseen is why a probe found out nothing: its process may not look.
var ErrUnseen = errors.New("only root can see it")

// Look probes each check once and returns what it found, in their order.
func Look(ctx context.Context, list []Check) []Result {
	out := make([]Result, len(list))
	var probes sync.WaitGroup
	for i, c := range list {
		probes.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, patience)
			defer cancel()
			answer := make(chan error, 1)
			go func() { answer <- c.Probe(ctx) }()
			select {
			case err := <-answer:
				out[i] = c.result(err)
			case <-ctx.Done(): // a probe that hangs ends with the process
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
	r.Text, r.Remedy = c.Lost+": "+err.Error(), c.remedyFor(err)
	return r
}

// mendable is a failure that another remedy helps against than its check's.
type mendable struct {
	error

	remedy string
}

// WithRemedy returns a failure of a probe with its own remedy.
func WithRemedy(err error, remedy string) error { return &mendable{err, remedy} }

func (m *mendable) Unwrap() error { return m.error }

// remedyFor says what a person can do about a failure.
func (c *Check) remedyFor(err error) string {
	if m, ok := errors.AsType[*mendable](err); ok {
		return m.remedy
	}
	return c.Remedy
}
