package swarmcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

func notifyCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "notify",
		Short: "Send notifications about problems and deployments to a webhook",
		Long: `The leader sends a message when a problem of skep status has lasted a minute, and when it has been gone for a
minute. The results of deployments, rollbacks, failed runs of scheduled jobs and canaries that wait for
promotion are sent at once. A manager that has had no leader for a minute sends that itself.

The label skep.notify=none mutes a service.`,
		Example: `  skep notify add ops https://hooks.example/T0/B0/secret --format slack
  skep notify test ops`,
		RunE: cmdutil.RequireSubcommand,
	}
	c.AddCommand(notifyAddCommand(a), notifyLsCommand(a), notifyRmCommand(a), notifyRotateCommand(a), notifySetCommand(a),
		notifyTestCommand(a), notifyDismissCommand(a))
	return c
}

func notifyAddCommand(a *cmdutil.App) *cobra.Command {
	t := new(skepv1.NotifyTarget)
	var keyFile string
	var withDeployments bool
	c := &cobra.Command{
		Use:   "add NAME [URL]",
		Short: "Add a target of notifications",
		Long: `Add a URL that messages are posted to. The URL - is read from standard input. The swarm keeps URLs and
signing keys like secrets: no command shows them again.

Messages in the format json are signed with HMAC-SHA256. Without --key-file, the command generates the key
and prints it once.

With --heartbeat, the leader requests a URL every minute, so that an outside service notices when the whole
swarm is silent.`,
		Example: `  skep notify add ops https://hooks.example/T0/B0/secret --format slack
  skep notify add shop-team https://shop.example/hook --stack shop --key-file hook.key
  skep notify add alive --heartbeat https://monitor.example/ping/3f9a`,
		Args: cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) (err error) {
			t.Name = given[0]
			if c.Flags().Changed("deployments") {
				t.Deployments = &withDeployments
			}
			if len(given) > 1 {
				t.Url, t.Format = given[1], cmp.Or(t.GetFormat(), notify.JSON)
			}
			t.Url, t.Key, err = readURLAndKey(a, t.GetUrl(), keyFile)
			if err != nil {
				return err
			}
			added := changedTarget{Name: t.GetName()}
			if keyFile == "" && t.GetFormat() == notify.JSON {
				t.Key = rand.Text()
				added.Key = t.GetKey()
			}
			if err := notify.Check(t); err != nil {
				return err
			}
			request := cmdutil.With((*skepclient.Client).AddTarget, &skepv1.AddTargetRequest{Target: t})
			if _, err := cmdutil.Call(c.Context(), a, request); err != nil {
				return err
			}
			warnOfEmptyStacks(c.Context(), a, t.GetStacks())
			return added.print(a, "added")
		},
	}
	f := c.Flags()
	f.StringVar(&t.Format, "format", "", "format of the messages: json (the default), slack, discord, teams, gotify or text")
	f.StringSliceVar(&t.Stacks, "stack", nil, "send only messages about the services of this stack (repeatable)")
	f.StringVar(&t.HeartbeatUrl, "heartbeat", "", "URL that the leader requests every minute")
	f.BoolVar(&withDeployments, "deployments", true, "send the result of each deployment")
	f.StringVar(&keyFile, "key-file", "", "file with the key that signs messages, or - for standard input")
	return c
}

// readURLAndKey returns a URL, which is read from standard input if it is "-", and the key in a file, if one is named.
func readURLAndKey(a *cmdutil.App, given, keyFile string) (url, key string, err error) {
	url = given
	if url == "-" {
		if keyFile == "-" {
			return "", "", errors.New("only one of the URL and the key can be read from standard input")
		}
		url, err = a.ReadKey("-")
		if err != nil {
			return "", "", err
		}
	}
	key, err = a.ReadKey(keyFile)
	return url, key, err
}

// changedTarget is the result of a command that sets credentials. Key is set only if the command has generated it.
type changedTarget struct {
	Name string `json:"name"`
	Key  string `json:"key,omitempty"`
}

func (t changedTarget) print(a *cmdutil.App, done string) error {
	if a.JSON {
		return a.PrintJSON(t)
	}
	a.Infof("%s notification target %s: try it with `skep notify test %[2]s`", done, t.Name)
	if t.Key != "" {
		a.Infof("its signing key, which is not shown again: %s", t.Key)
	}
	return nil
}

func notifySetCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.UpdateTargetRequest)
	c := &cobra.Command{
		Use:   "set NAME",
		Short: "Change what a target receives",
		Long: `Choose whether a target receives the result of each deployment, in place of the problem and the rollbacks of
a failed one. By default, it does.`,
		Example: `  skep notify set ops --deployments
  skep notify set ops --deployments=false`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Name = given[0]
			if !c.Flags().Changed("deployments") {
				return errors.New("nothing to change: add --deployments or --deployments=false")
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).UpdateTarget, req), func(*skepv1.UpdateTargetResponse) error {
				a.Infof("notification target %s receives the results of deployments: %s", req.GetName(), yesOrNo(req.GetDeployments()))
				return nil
			})
		},
	}
	c.Flags().BoolVar(&req.Deployments, "deployments", false, "send the result of each deployment")
	return c
}

func yesOrNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}

// warnOfEmptyStacks names the stacks that have no services, which may be misspelled.
func warnOfEmptyStacks(ctx context.Context, a *cmdutil.App, stacks []string) {
	for _, stack := range stacks {
		d, err := a.Manager(ctx)
		if err != nil {
			return // the target has been added
		}
		if list, err := d.ServiceList(ctx, client.ServiceListOptions{Filters: deploy.StackFilter(stack)}); err == nil && len(list.Items) == 0 {
			_, _ = fmt.Fprintf(a.Err, "warning: there is no stack %s, so the target gets no messages about it yet\n", stack)
		}
	}
}

func notifyLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the targets of notifications",
		Long:    `List the targets of notifications, the messages that wait for delivery, and why the last attempt failed.`,
		Example: `  skep notify ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListTargets, func(list *skepv1.ListTargetsResponse) error {
				if len(list.GetTargets()) == 0 {
					a.Infof("no notification targets: add one with `skep notify add`")
					return nil
				}
				var rows [][]string
				for _, t := range list.GetTargets() {
					queued := strconv.FormatUint(uint64(t.GetQueued()), 10)
					if t.GetDropped() > 0 {
						queued += fmt.Sprintf(" (%d dropped)", t.GetDropped())
					}
					rows = append(rows, []string{
						t.GetName(), cmdutil.OrDash(t.GetFormat()), cmp.Or(strings.Join(t.GetStacks(), ", "), "all"), yesOrNo(t.GetHeartbeat()),
						yesOrNo(t.GetDeployments()), queued, cmdutil.OrDash(t.GetError()),
					})
				}
				return a.Table([]string{"NAME", "FORMAT", "STACKS", "HEARTBEAT", "DEPLOYMENTS", "QUEUED", "ERROR"}, rows)
			})
		},
	}
}

func notifyRmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "rm NAME",
		Short:   "Remove a target of notifications",
		Long:    `Remove a target of notifications. Its undelivered messages are discarded.`,
		Example: `  skep notify rm ops`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).RemoveTarget, given[0]), func(*skepv1.RemoveTargetResponse) error {
				a.Infof("removed notification target %s", given[0])
				return nil
			})
		},
	}
}

func notifyDismissCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "dismiss",
		Short:   "Accept that the swarm sends no notifications",
		Long:    `End the note of skep status about a swarm that has services, but neither a target nor a heartbeat.`,
		Example: `  skep notify dismiss`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).DismissNotificationsNote, func(*skepv1.NotifySettings) error {
				a.Infof("dismissed the note about notifications")
				return nil
			})
		},
	}
}

func notifyTestCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "test NAME",
		Short:   "Send a test message to a target",
		Long:    `Have the leader send a test message and a heartbeat to a target. The command fails unless they are accepted.`,
		Example: `  skep notify test ops`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			request := cmdutil.With((*skepclient.Client).TestTarget, &skepv1.TestTargetRequest{Name: given[0]})
			return cmdutil.Show(c.Context(), a, request, func(*skepv1.TestTargetResponse) error {
				a.Infof("notification target %s accepted the test", given[0])
				return nil
			})
		},
	}
}
