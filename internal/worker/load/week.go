package load

import (
	"context"
	"strings"
	"time"

	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/usagelog"
)

// subjectOf returns the name under which the week's history has a container. The tasks of one slot share it.
func subjectOf(c runtime.RunningContainer) usagelog.Subject {
	if c.Service == "" {
		return usagelog.Subject{Name: strings.TrimPrefix(c.Name, "/")}
	}
	return usagelog.Subject{Service: c.Service, Stack: c.Stack, Name: slotOf(c)}
}

// forWeek converts a sample for the week's history.
func (s sample) forWeek() usagelog.Sample {
	value := func(f figure) int64 {
		if f == unknown {
			return -1
		}
		return int64(f.value())
	}
	out := usagelog.Sample{MilliCPUs: value(s.cpu), MemoryPages: value(s.memory), NetworkBytesPerSecond: -1}
	if s.received != unknown && s.sent != unknown {
		out.NetworkBytesPerSecond = value(s.received) + value(s.sent)
	}
	return out
}

// CountEvents adds the starts of containers and the kills for lack of memory to the week's history, until ctx ends.
// subscribe is runtime.Engine.Events.
func (k *Keeper) CountEvents(ctx context.Context, subscribe func(context.Context) (<-chan events.Message, <-chan error)) error {
	for {
		_ = k.countUntil(subscribe(ctx)) // it has fallen behind, and loses those events, or the daemon is stopping
		if backoff.Sleep(ctx, time.Second) != nil {
			return nil //nolint:nilerr // the daemon is stopping
		}
	}
}

func (k *Keeper) countUntil(messages <-chan events.Message, ended <-chan error) error {
	for {
		select {
		case m := <-messages:
			k.countEvent(m)
		case err := <-ended:
			return err
		}
	}
}

func (k *Keeper) countEvent(m events.Message) {
	if m.Type != events.ContainerEventType {
		return
	}
	labels := m.Actor.Attributes
	of := subjectOf(runtime.RunningContainer{Name: labels["name"], Service: labels[model.ServiceNameLabel], Stack: labels[stackname.Label]})
	switch m.Action { //nolint:exhaustive // the history has no others
	case events.ActionStart:
		k.week.AddStart(of)
	case events.ActionOOM:
		k.week.AddMemoryKill(of)
	}
}

// ServeHistory serves one UsageHistoryQuery from a manager.
func (k *Keeper) ServeHistory(ctx context.Context, c *tunnel.Conn) error {
	q := new(skepv1.UsageHistoryQuery)
	if err := receive(c, q); err != nil {
		return err
	}
	answer, err := k.week.Answer(ctx, q)
	if err != nil {
		return err
	}
	return send(c, answer)
}
