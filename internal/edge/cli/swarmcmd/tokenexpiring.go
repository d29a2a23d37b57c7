package swarmcmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func tokenCreateCommand(a *cmdutil.App) *cobra.Command {
	var (
		role   string
		ttl    time.Duration
		uses   uint32
		labels []string
	)
	c := &cobra.Command{
		Use:   "create",
		Short: "Create an expiring join token",
		Long: `Make a join token that expires after a time and admits a limited number of nodes. The command
shows the token once; the swarm stores only its digest. Machines join with it as with any other
token: skep up --join TOKEN ADDR, or docker swarm join --token TOKEN ADDR.`,
		Example: `  # One worker within the next hour
  skep token create

  # Ten workers today, marked in the list of tokens
  skep token create --ttl 24h --uses 10 --label rack=7`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			req := &skepv1.CreateTokenRequest{Role: role, Ttl: durationpb.New(ttl), Uses: uses, Labels: labelMap(labels)}
			answer, err := cmdutil.Send(c.Context(), d, cmdutil.With((*skepclient.Client).CreateToken, req))
			if err != nil {
				return err
			}
			addr, err := joinAddr(c.Context(), d)
			if err != nil {
				return err
			}
			i := answer.GetInfo()
			a.Infof("Token %s admits %s until %s.\n%s", cmdutil.ShortID(i.GetId()), describeUses(i),
				i.GetExpires().AsTime().Local().Format(time.DateTime), joinHint(a, role, answer.GetToken(), addr))
			return a.PrintResponse(answer, nil)
		},
	}
	c.Flags().StringVar(&role, "role", "worker", "role of the nodes that join with it: worker or manager")
	c.Flags().DurationVar(&ttl, "ttl", time.Hour, "time until the token expires")
	c.Flags().Uint32Var(&uses, "uses", 1, "number of nodes that the token admits; 0 is any number")
	c.Flags().StringArrayVar(&labels, "label", nil, "label that skep token ls shows, key=value (repeatable)")
	return c
}

func tokenLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the expiring join tokens",
		Long: `List the join tokens made by skep token create: how many nodes joined with each, when it expires,
and whether it is still valid. The tokens themselves are not shown.`,
		Example: `  skep token ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListTokens, func(answer *skepv1.ListTokensResponse) error {
				var rows [][]string
				for _, t := range answer.GetTokens() {
					var labels []string
					for k, v := range t.GetLabels() {
						labels = append(labels, k+"="+v)
					}
					slices.Sort(labels)
					state := "valid"
					if t.GetVoid() != "" {
						state = "void: " + t.GetVoid()
					}
					uses := fmt.Sprint(t.GetUsed())
					if t.GetUses() > 0 {
						uses += fmt.Sprintf("/%d", t.GetUses())
					}
					rows = append(rows, []string{
						cmdutil.ShortID(t.GetId()), t.GetRole(), uses, t.GetExpires().AsTime().Local().Format(time.DateTime),
						strings.Join(labels, ","), state,
					})
				}
				return a.Table([]string{"ID", "ROLE", "USED", "EXPIRES", "LABELS", "STATE"}, rows)
			})
		},
	}
}

func tokenRmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "rm TOKEN-ID...",
		Short: "Revoke expiring join tokens",
		Long: `Revoke expiring join tokens immediately. Nodes that joined with them stay in the swarm. TOKEN-ID is
the id shown by skep token ls, or a prefix of it.`,
		Example: `  skep token rm 3q6f8k2m9x1z`,
		Args:    cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			var errs []error
			for _, id := range given {
				answer, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).RemoveToken, id))
				if err != nil {
					errs = append(errs, err)
					continue
				}
				a.Infof("%s", cmdutil.ShortID(answer.GetId()))
			}
			return errors.Join(errs...)
		},
	}
}

func describeUses(t *skepv1.TokenInfo) string {
	if t.GetUses() == 0 {
		return "any number of nodes"
	}
	return phrase.Plural(int(t.GetUses()), "node")
}

// labelMap reads key=value pairs; a key alone has an empty value.
func labelMap(pairs []string) map[string]string {
	labels := map[string]string{}
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		labels[key] = value
	}
	return labels
}

// joinHint says how a machine joins with a token.
func joinHint(a *cmdutil.App, role, token, addr string) string {
	if a.DevExec() != "" {
		return fmt.Sprintf("Other machines cannot reach a dev swarm. Its own nodes can join as a %s with this token:\n\n    %s\n", role, token)
	}
	return fmt.Sprintf("To add a %s, run this on the other machine:\n\n    skep up --join %s %s\n", role, token, addr)
}
