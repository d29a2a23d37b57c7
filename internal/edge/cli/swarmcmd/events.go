package swarmcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// eventsInterval is how often `skep events --follow` asks for new events. The leader writes them no more often.
const eventsInterval = time.Second

func eventsCommand(a *cmdutil.App) *cobra.Command {
	var o skepclient.EventsOptions
	var follow bool
	c := &cobra.Command{
		Use:   "events [SERVICE|STACK|NODE|VOLUME]",
		Short: "Show what happened in the swarm",
		Long: `Show the event timeline, oldest first: nodes that joined or were lost, tasks that failed and why,
deployments, updates, jobs, backups and certificates. A name selects the events of one object, which
may have been removed since.

An event that repeats is listed once, at its last time, with a count. With --json, each event is
printed as one line.`,
		Example: `  skep events
  skep events shop --since 2h
  skep events --level warning --follow`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			if len(given) > 0 {
				o.Name = given[0]
			}
			if o.Limit < 0 {
				return fmt.Errorf("--tail %d must be a number of events, or 0 for all", o.Limit)
			}
			if o.Since != "" && !c.Flags().Changed("tail") {
				o.Limit = 0
			}
			o.Since, err = cmdutil.ParseTimestamp("--since", o.Since, time.Now())
			if err != nil {
				return err
			}
			return showEvents(c.Context(), a, o, follow)
		},
	}
	f := c.Flags()
	f.StringVar(&o.Since, "since", "", "print all events after this time (2006-01-02T15:04:05Z), or newer than this duration (10m)")
	f.StringVar(&o.Level, "level", "", "print only events of at least this level: info, warning or error")
	f.IntVarP(&o.Limit, "tail", "n", 50, "begin with this many last events; 0 for all")
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new events")
	return c
}

func showEvents(ctx context.Context, a *cmdutil.App, o skepclient.EventsOptions, follow bool) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	for first, failing := true, false; ; first = false {
		r, err := skepclient.New(d).Events(ctx, o)
		var disconnected *url.Error // as while the daemon restarts
		switch {
		case err == nil:
		case ctx.Err() != nil && !first:
			return nil // an interrupt is how following ends
		case first || !deploy.Transient(err) && !errors.As(err, &disconnected):
			return cmdutil.Unreachable(d, err)
		case !failing:
			_, _ = fmt.Fprintf(a.Err, "WARNING: cannot read events, retrying: %v\n", err) // a write error cannot be reported
		}
		failing = err != nil
		events := r.GetEvents()
		slices.Reverse(events)
		// A problem is recorded some seconds after it began.
		slices.SortStableFunc(events, func(a, b *skepv1.Event) int { return a.GetTime().AsTime().Compare(b.GetTime().AsTime()) })
		for _, e := range events {
			if err := printEvent(a, e); err != nil {
				return err
			}
			o.After = max(o.After, e.GetId())
		}
		if !follow {
			if len(r.GetEvents()) == 0 {
				a.Infof("no events%s", cmdutil.Prefixed(" for ", o.Name))
			}
			return nil
		}
		o.Limit = 0
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(eventsInterval):
		}
	}
}

func printEvent(a *cmdutil.App, e *skepv1.Event) error {
	if a.JSON {
		data, err := skepclient.Marshal(e)
		if err == nil {
			_, err = cmdutil.Raw(a.Out).Write(cmdutil.JSONLine(json.RawMessage(data)))
		}
		return err
	}
	text := e.GetText()
	if e.GetWho() != "" {
		text += ", by " + model.CallerName(e.GetWho())
	}
	if e.GetCount() > 1 {
		text += fmt.Sprintf(" (%d times)", e.GetCount())
	}
	a.Infof("%s  %-7s  %s", e.GetTime().AsTime().Local().Format(time.DateTime), e.GetLevel(), text)
	return nil
}
