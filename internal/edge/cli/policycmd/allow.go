package policycmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// buildTrust says what the consent to builds means.
const buildTrust = `Builds are not a security boundary. A build gets no host network, privileges or host files, but it
runs on a manager without quotas or network policies, and shares the build cache and the images there with
all other stacks.`

func allowCommand(a *cmdutil.App) *cobra.Command {
	c, set := grantCommand(a), cmdutil.Verb(grantCommand(a), "set", "Allow a feature, like skep allow", "  skep allow set devices --team ai")
	set.Use, set.Args = "set FEATURE...", cmdutil.Args(1, -1)
	c.AddCommand(set, cmdutil.Verb(disallowCommand(a), "rm", "Revoke a feature, like skep disallow", "  skep allow rm devices --team ai"),
		&cobra.Command{
			Use: "ls", Short: "List the allowed features and grants",
			Long:    "List the allowed features, the grants of stacks, and the services that use them.",
			Example: "  skep allow ls", Args: cmdutil.Args(0, 0),
			RunE: func(c *cobra.Command, _ []string) error {
				return showConsents(c.Context(), a, (*skepclient.Client).ListConsents)
			},
		})
	return c
}

func grantCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeConsentsRequest)
	c := &cobra.Command{
		Use:   "allow [FEATURE...]",
		Short: "Allow privileged features, or grant a stack a path, network or volume",
		Long: `Allow services in this swarm to use features that Docker swarm mode does not offer. A new swarm
allows none of them, because any user who can create such a service can take over the nodes it runs
on:

  privileged       run privileged containers, which have full root access to the node
  devices          use the node's devices, including GPUs
  host-namespaces  share the node's PID, IPC, UTS and cgroup namespaces
  plugins          install plugins and storage drivers on the node

Services request these features with labels, such as skep.privileged=true, or with compose file
keys. Only admins can set these labels and allow features. Without arguments, the command lists
the allowed features and the services that request them.

  builds           let the operators and the git job of a stack build its images

` + buildTrust + "\n\n" + stackGrantsHelp,
		Example: `  # List what is allowed
  skep allow

  # Let services use GPUs and other devices
  skep allow devices

  # Only those of one team
  skep allow devices --team ai

  # Let a stack's operators deploy services with the key build
  skep allow builds --stack shop

  # Let them mount a host directory read-only, and use an existing network
  skep allow mount /srv/media:ro --stack shop
  skep allow network proxy --stack shop

  # Let the previews of pull requests start on the data of shop
  skep allow backups shop --stack preview`,
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: completeConsents,
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 0 {
				return showConsents(c.Context(), a, (*skepclient.Client).ListConsents)
			}
			req.Allow = given
			if slices.Contains(given, string(containeropt.ConsentBuilds)) && !isGrantKind(given[0]) {
				_, _ = fmt.Fprintln(a.Err, "warning: "+buildTrust) // a write error cannot be reported
			}
			return changeConsents(c.Context(), a, req)
		},
	}
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, DryRun: &req.DryRun}.Add(c)
	return c
}

func disallowCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeConsentsRequest)
	c := &cobra.Command{
		Use:   "disallow FEATURE...",
		Short: "Revoke privileges granted with skep allow",
		Long: `Revoke permissions granted with skep allow. Running tasks are not affected. New tasks that need the
permission stay pending, and skep ps shows why. To stop the running tasks as well, remove or
update their services.

Revoking a stack's grant stops no task, and services keep what they use. Only an admin can then change
or enter a service with the mount or the capabilities, or add the network or volume to a service.`,
		Example: `  skep disallow devices
  skep disallow mount /srv/media --stack shop`,
		Args:              cmdutil.Args(1, -1),
		ValidArgsFunction: completeConsents,
		RunE: func(c *cobra.Command, given []string) error {
			req.Disallow = given
			return changeConsents(c.Context(), a, req)
		},
	}
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, Warn: &req.Warn, DryRun: &req.DryRun}.Add(c)
	return c
}

func changeConsents(ctx context.Context, a *cmdutil.App, req *skepv1.ChangeConsentsRequest) error {
	if slices.ContainsFunc(slices.Concat(req.GetAllow(), req.GetDisallow()), isGrantKind) {
		return changeStackGrants(ctx, a, req)
	}
	if req.GetDryRun() {
		a.Infof(dryRunHeading)
	}
	return showConsents(ctx, a, cmdutil.With((*skepclient.Client).ChangeConsents, req))
}

func completeConsents(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var names []string
	for _, c := range containeropt.Consents() {
		names = append(names, cobra.CompletionWithDesc(string(c), c.Meaning()))
	}
	return append(names, grants.Kinds()...), cobra.ShellCompDirectiveNoFileComp
}

// showConsents sends a request and lists the privileges that it returns.
func showConsents(ctx context.Context, a *cmdutil.App, r cmdutil.Request[*skepv1.ListConsentsResponse]) error {
	return cmdutil.Show(ctx, a, r, func(answer *skepv1.ListConsentsResponse) error {
		var rows [][]string
		for _, info := range answer.GetConsents() {
			state := "no"
			if info.GetAllowed() {
				state = "yes"
			} else if len(info.GetExcept()) > 0 {
				state = "only " + strings.Join(info.GetExcept(), ",")
			}
			rows = append(rows, []string{info.GetName(), state, info.GetMeaning(), strings.Join(info.GetServices(), ",")})
		}
		if err := a.Table([]string{"FEATURE", "ALLOWED", "SERVICES CAN", "USED BY"}, rows); err != nil || len(answer.GetGrants()) == 0 {
			return err
		}
		a.Infof("")
		return printStackGrants(a, answer.GetGrants())
	})
}
