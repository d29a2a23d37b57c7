package servicecmd

import (
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func explainCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "explain SERVICE|TASK|URL [SERVICE[:PORT]|ADDRESS]",
		Short: "Explain a service's task placement, connectivity or HTTPS route",
		Long: `Explain a service or a task: where each task runs, since when, and its last error. For a pending task,
the command shows which rule excludes which nodes, and why. If a program failed because of its
container's security restrictions, the command detects that from its log.

With a second service, the command shows whether the first is allowed to reach it, through which network
and rule, and what to run if it is not. The destination can also be an address outside the swarm, and
the source can be the word outside. If access is denied, the exit code is 1.

With a URL, the command shows which service the HTTPS router sends it to, how many tasks and nodes serve
it, and the state of its certificate. If requests cannot succeed, the exit code is 1.`,
		Example: `  skep explain shop_web
  skep explain shop_web shop_db:5432
  skep explain outside shop_web:80
  skep explain https://shop.example.com/api`,
		Args: cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) > 1 {
				return explainReach(a, c, given[0], given[1])
			}
			if strings.Contains(given[0], "://") {
				return explainRoute(a, c, given[0])
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).Explain, given[0]), func(e *skepv1.ExplainResponse) error {
				printExplanation(a, e)
				explainConfined(c.Context(), a, e)
				return nil
			})
		},
	}
}

func printExplanation(a *cmdutil.App, e *skepv1.ExplainResponse) {
	a.Infof("service %s (%s)", e.GetServiceName(), cmdutil.ShortID(e.GetServiceId()))
	for _, n := range e.GetNotes() {
		a.Infof("  %s", n)
	}
	for _, t := range e.GetTasks() {
		where, since := "", ""
		if t.GetNodeId() != "" {
			where = " on " + t.GetNodeName()
		}
		if t.GetSince() != nil {
			since = " for " + strings.ToLower(units.HumanDuration(time.Since(t.GetSince().AsTime())))
			if model.Terminal(api.TaskState(api.TaskState_value[strings.ToUpper(t.GetState())])) {
				since = " " + cmdutil.Ago(t.GetSince().AsTime())
			}
		}
		a.Infof("\n%s (%s)", t.GetName(), cmdutil.ShortID(t.GetTaskId()))
		a.Infof("  %s%s%s; desired state: %s", t.GetState(), where, since, t.GetDesiredState())
		if m := t.GetMessage(); m != "" {
			a.Infof("  %s", m)
		}
		if m := t.GetError(); m != "" {
			a.Infof("  error: %s", m)
		}
		for _, r := range t.GetRefusals() {
			a.Infof("  %s refused %s (%s): %s", r.GetFilter(), phrase.Plural(len(r.GetNodeIds()), "node"),
				phrase.Few(r.GetNodeNames()), r.GetReason())
			for _, text := range planfmt.Shortages(r) {
				a.Infof("    %s", text)
			}
		}
	}
}

// explainReach reports whether one service is allowed to reach another.
func explainReach(a *cmdutil.App, c *cobra.Command, from, to string) error {
	answer, err := cmdutil.Call(c.Context(), a,
		cmdutil.With((*skepclient.Client).ExplainReach, &skepv1.ExplainReachRequest{From: from, To: to}))
	if err != nil {
		return err
	}
	err = a.PrintResponse(answer, func() error {
		word := "no: %s does not reach %s"
		if answer.GetReachable() {
			word = "yes: %s reaches %s"
		}
		a.Infof(word, answer.GetFrom(), answer.GetTo())
		for _, reason := range answer.GetReasons() {
			a.Infof("  %s", reason)
		}
		if answer.GetCommand() != "" {
			a.Infof("  to allow it: %s", answer.GetCommand())
		}
		return nil
	})
	if err == nil && !answer.GetReachable() {
		return cmdutil.ExitError{Code: 1}
	}
	return err
}

// explainRoute reports how the HTTPS router serves a URL.
func explainRoute(a *cmdutil.App, c *cobra.Command, url string) error {
	answer, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ExplainRoute, url))
	if err != nil {
		return err
	}
	err = a.PrintResponse(answer, func() error {
		r := answer.GetRoute()
		served := fmt.Sprintf("served by %d of %s", answer.GetServingNodes(), phrase.Plural(int(answer.GetRoutingNodes()), "node"))
		switch {
		case r == nil:
			a.Infof("no route for %s", url)
		case r.GetRedirect() != "":
			a.Infof("%s, from service %s; %s", cmdutil.RouteTarget(r), r.GetService(), served)
		case r.GetService() == "":
			a.Infof("%s; %s", cmdutil.RouteTarget(r), served)
		default:
			a.Infof("%s: %d of %s ready; %s", cmdutil.RouteTarget(r), r.GetReady(), phrase.Plural(int(r.GetDesired()), "task"), served)
		}
		for _, note := range answer.GetNotes() {
			a.Infof("  %s", note)
		}
		return nil
	})
	if err == nil && !answer.GetWorking() {
		return cmdutil.ExitError{Code: 1}
	}
	return err
}
