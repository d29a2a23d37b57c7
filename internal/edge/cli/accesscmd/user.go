package accesscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/exposure"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/localfile"
)

func userCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "user",
		Short: "Manage users, their roles and their stacks",
		Long: `Give users remote access to the swarm. Each user has a role, can be limited to certain stacks, and
gets a file for docker context import. As soon as a user exists, the managers serve the API on port
2376 with their own certificates; no other setup is needed.`,
		Example: `  skep user add alice --role operator --stack shop
  skep user ls
  skep user renew alice -o alice-new.dockercontext
  skep user rm alice`,
	}
	c.AddCommand(userAddCommand(a), userLsCommand(a), userSetCommand(a), userRenewCommand(a), userRmCommand(a), userCACommand(a))
	return c
}

// describeAccess formats a user's role and scope.
func describeAccess(u *skepv1.User) string {
	var parts []string
	for kind, names := range map[string][]string{"team": u.GetTeams(), "stack": u.GetStacks()} {
		if len(names) > 1 {
			kind += "s"
		}
		if len(names) > 0 {
			parts = append(parts, "the "+kind+" "+strings.Join(names, ", "))
		}
	}
	slices.Sort(parts)
	return u.GetRole() + " of " + cmp.Or(strings.Join(parts, " and "), "the whole swarm")
}

// scopeOf lists a user's teams and stacks.
func scopeOf(u *skepv1.User) string {
	var names []string
	for _, team := range u.GetTeams() {
		names = append(names, teams.Prefix+team)
	}
	return cmp.Or(strings.Join(append(names, u.GetStacks()...), ","), "all")
}

// scopeFlags adds the flags for a user's scope.
func scopeFlags(c *cobra.Command, inTeams, stacks *[]string) {
	c.Flags().StringSliceVar(inTeams, "team", nil, "team whose stacks the user can access (repeatable)")
	c.Flags().StringSliceVar(stacks, "stack", nil, "stack that the user can access (repeatable)")
	c.PreRunE = func(c *cobra.Command, _ []string) error {
		if c.Flags().Changed("team") && len(*inTeams) == 0 {
			return errors.New("--team is empty: name a team")
		}
		return nil
	}
}

func printKept(a *cmdutil.App, kept []string) {
	for _, team := range kept {
		a.Infof("Team %s was created for a stack that has no user left, so that its objects do not pass to other users.", team)
	}
}

const selfRenewHelp = "let the user renew a valid certificate without an admin"

const rolesHelp = `
  viewer    reads objects, their state and logs, but no values of variables, commands or configs
  operator  also changes services, networks, secrets and configs: deploys stacks
  auditor   reads the audit log and all settings, but no environment values, configs or secrets
  admin     has full access, equivalent to root on every node

With --team or --stack, the user can see and change only the objects of these stacks: those whose name
begins with the stack's name and an underscore, such as shop_web. If a name matches several stacks, the
longest wins: with the stacks shop and shop_x, shop_x_web belongs only to shop_x. Without these flags,
the scope is the whole swarm.`

func userAddCommand(a *cmdutil.App) *cobra.Command {
	var (
		file            userFile
		role            string
		stacks, inTeams []string
		dry, selfRenew  bool
		sso             ruleFlags
	)
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user and write their Docker context file",
		Long: `Add a user of the swarm, and write a file for the user's machine. skep takes it as --host or SKEP_HOST,
and docker imports it as a context. Roles:
` + rolesHelp + `

The file lists the name or address through which you are connected, and then the manager's own address.
--manager replaces both. For failover, repeat it, also when you renew the file: skep uses the first
manager that works. docker uses only the first name, but tries all addresses that it resolves to.

With --sso, the user has no permanent key. The file is then a login file without secrets, and everyone
whose token has all the claims can sign in with skep login. See skep sso --help.`,
		Example: `  skep user add alice --role operator --stack shop

  # Everyone in a group of the identity provider corp
  skep user add devs --role operator --stack shop --sso corp --claim groups=shop

  # Preview the user's access
  skep user add alice --role operator --stack shop --plan

  # Write the file on another machine
  skep user add ci --role operator --stack shop -o - | ssh ci 'docker context import swarm -'`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if rule := sso.rule(c); rule != nil {
				req := &skepv1.AddUserRequest{Name: given[0], Role: role, Stacks: stacks, Teams: inTeams, SelfRenew: selfRenew, Sso: rule}
				return addSSOUser(c, a, &file, req, dry)
			}
			if dry {
				return userPreview(c.Context(), a, &skepv1.User{Name: given[0], Role: role, Stacks: stacks, Teams: inTeams})
			}
			return file.write(c.Context(), a, given[0], func(cert *skepv1.CertificateRequest) cmdutil.Request[*skepv1.UserCertificateResponse] {
				return cmdutil.With((*skepclient.Client).AddUser, &skepv1.AddUserRequest{
					Name: given[0], Role: role, Stacks: stacks, Teams: inTeams, Certificate: cert, SelfRenew: selfRenew,
				})
			})
		},
	}
	c.Flags().StringVar(&role, "role", "viewer", "role of the user: viewer, operator, auditor or admin")
	scopeFlags(c, &inTeams, &stacks)
	c.Flags().BoolVar(&selfRenew, "self-renew", false, selfRenewHelp)
	c.Flags().BoolVar(&dry, "plan", false, "show which services the user would see, without adding the user")
	sso.add(c)
	file.flags(c)
	return c
}

// userPreview shows which running services a user would see.
func userPreview(ctx context.Context, a *cmdutil.App, u *skepv1.User) error {
	name, role := u.GetName(), u.GetRole()
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	answer, err := cmdutil.Send(ctx, d, (*skepclient.Client).ListUsers)
	if err != nil {
		return err
	}
	p := new(skepv1.SwarmPolicy)
	p.Teams, err = a.Teams(ctx)
	if err != nil {
		return err
	}
	for _, team := range u.GetTeams() {
		if users.TeamNamed(p, team) == nil {
			return teams.NotFound(team)
		}
	}
	known := teams.New(p).Stacks()
	for _, other := range answer.GetUsers() {
		known = append(known, other.GetUser().GetStacks()...)
	}
	services, err := d.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return err
	}
	scope := users.NewScope(users.StacksOf(p, u), known)
	seen, hidden := []string{}, []string{}
	for _, s := range services.Items {
		if scope.Holds(s.Spec.Name) {
			seen = append(seen, s.Spec.Name)
		} else {
			hidden = append(hidden, s.Spec.Name)
		}
	}
	slices.Sort(seen)
	slices.Sort(hidden)
	if a.JSON {
		return a.PrintJSON(map[string]any{"user": name, "role": role, "sees": seen, "hidden": hidden})
	}
	a.Infof("User %s would be %s and see %d of %s: %s", name, describeAccess(u), len(seen),
		phrase.Plural(len(seen)+len(hidden), "service"), cmp.Or(strings.Join(seen, ", "), "none yet"))
	return nil
}

func userLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the users of the swarm",
		Long:    `List the users of the swarm with their permissions, expiry, and who added them.`,
		Example: `  skep user ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListUsers, func(answer *skepv1.ListUsersResponse) error {
				if len(answer.GetUsers()) == 0 {
					a.Infof("This swarm has no users yet. To add one: skep user add NAME --role operator --stack STACK")
					return nil
				}
				var rows [][]string
				for _, info := range answer.GetUsers() {
					u := info.GetUser()
					rows = append(rows, []string{
						u.GetName(), u.GetRole(), scopeOf(u), describeExpiry(info, time.Now()),
						info.GetCreated().AsTime().Local().Format(time.DateOnly), model.CallerName(u.GetMadeBy()),
					})
				}
				return a.Table([]string{"USER", "ROLE", "STACKS", "VALID UNTIL", "ADDED", "BY"}, rows)
			})
		},
	}
}

// describeExpiry formats a user's expiry, with advice if it is near.
func describeExpiry(info *skepv1.UserInfo, now time.Time) string {
	u := info.GetUser()
	if u.GetSso() != nil {
		return describeSignIn(info)
	}
	ends := users.Ends(u)
	if users.LinkOf(u) != nil {
		return ends.Local().Format(dateAndMinute) + " (a link: skep ui link ls)"
	}
	text := ends.Local().Format(time.DateOnly)
	switch {
	case len(u.GetCertificates()) == 0:
		return "no file yet: skep user renew " + u.GetName()
	case !ends.After(now):
		return text + " (ended: skep user renew " + u.GetName() + ")"
	case u.GetSelfRenew() && !users.EndsSoon(u, now):
		return text + " (may renew)"
	case users.EndsSoon(u, now):
		return text + " (soon: skep user renew " + u.GetName() + ")"
	}
	return text
}

func userSetCommand(a *cmdutil.App) *cobra.Command {
	var (
		role             string
		stacks, inTeams  []string
		whole, selfRenew bool
		sso              ruleFlags
	)
	c := &cobra.Command{
		Use:   "set USER",
		Short: "Change the role, the stacks or the claims of a user",
		Long: `Change a user's permissions. The change takes effect on all managers within seconds. The user's file
stays valid, but open connections are closed. --team and --stack replace the whole previous scope. Roles:
` + rolesHelp + `

--claim replaces all claims of a user with single sign-on, and --sso with --claim switches a user to it.
Both revoke all of the user's certificates.`,
		Example: `  skep user set alice --role viewer
  skep user set alice --stack shop --stack blog
  skep user set devs --claim groups=platform`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			changed := c.Flags().Changed("stack") || c.Flags().Changed("team")
			if changed && whole {
				return errors.New("--whole-swarm and a scope (--stack, --team) exclude each other")
			}
			changesAccess := role != "" || changed || whole
			if !changesAccess && !c.Flags().Changed("self-renew") && sso.rule(c) == nil {
				return errors.New("nothing to change: use --role, --team, --stack, --whole-swarm, --claim or --self-renew")
			}
			req := &skepv1.ChangeUserRequest{Name: given[0], Role: role, SetStacks: changed || whole, Stacks: stacks, Teams: inTeams}
			req.Sso = sso.rule(c)
			if c.Flags().Changed("self-renew") {
				req.SelfRenew = &selfRenew
			}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ChangeUser, req), func(answer *skepv1.ChangeUserResponse) error {
				a.Infof("User %s is %s.", answer.GetUser().GetName(), describeAccess(answer.GetUser()))
				if req.GetSso() != nil {
					printRule(a, answer.GetUser())
				}
				if answer.GetUser().GetSelfRenew() {
					a.Infof("The user may renew a valid certificate with `skep user renew`.")
				}
				printKept(a, answer.GetKept())
				return nil
			})
		},
	}
	c.Flags().StringVar(&role, "role", "", "role of the user: viewer, operator, auditor or admin")
	scopeFlags(c, &inTeams, &stacks)
	c.Flags().BoolVar(&selfRenew, "self-renew", false, selfRenewHelp+"; --self-renew=false ends that")
	c.Flags().BoolVar(&whole, "whole-swarm", false, "let the user see and change all stacks")
	sso.add(c)
	return c
}

func userRenewCommand(a *cmdutil.App) *cobra.Command {
	var (
		file   userFile
		revoke bool
	)
	c := &cobra.Command{
		Use:   "renew [USER]",
		Short: "Write a new Docker context file for a user, or renew your own certificate",
		Long: `With a name, write a new file for that user, who imports it under a new name or after docker context rm.
Earlier files stay valid until they expire. If one was lost or stolen, --revoke revokes them all
immediately, with the certificates that the user has renewed.

For a user with single sign-on, write a new login file. --revoke signs everyone out, and by itself writes
no file.

Without a name, renew your own certificate, in the file or docker context that you connect with. It must
still be valid, and users other than admins need skep user set USER --self-renew first. The new
certificate is valid for as long as the old one was.`,
		Example: `  skep user renew alice

  # Renew your own certificate
  skep user renew

  # Her laptop was stolen
  skep user renew alice --revoke -o alice-new.dockercontext`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 0 {
				if slices.ContainsFunc([]string{"revoke", "output", "manager", "port", "days"}, c.Flags().Changed) {
					return errors.New("your own certificate is renewed as it is: remove the flags, or name a user")
				}
				return renewOwn(c.Context(), a)
			}
			if hasSSO(c.Context(), a, given[0]) {
				return renewSSOUser(c, a, &file, given[0], revoke)
			}
			err := file.write(c.Context(), a, given[0], func(cert *skepv1.CertificateRequest) cmdutil.Request[*skepv1.UserCertificateResponse] {
				return cmdutil.With((*skepclient.Client).RenewUser, &skepv1.RenewUserRequest{Name: given[0], Revoke: revoke, Certificate: cert})
			})
			if err == nil && revoke && !localfile.IsStdout(cmp.Or(file.out, given[0])) {
				a.Infof("All earlier files of %s are revoked.", given[0])
			}
			return err
		},
	}
	c.Flags().BoolVar(&revoke, "revoke", false, "revoke all of the user's existing files")
	file.flags(c)
	return c
}

func userRmCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "rm USER...",
		Short: "Remove users",
		Long: `Remove users from the swarm. Within seconds, all managers reject them and close their connections,
including log and event streams. Their services keep running.

The users, web UI links, join tokens and API sockets that a user has created stay valid. The command lists
them, each with the command that removes it. It cannot list those without a recorded author.`,
		Example: `  skep user rm alice`,
		Args:    cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			var errs []error
			for _, name := range given {
				answer, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).RemoveUser, name))
				if err != nil {
					errs = append(errs, err)
					continue
				}
				a.Infof("%s", name)
				printKept(a, answer.GetKept())
				printCreated(a, name, answer.GetCreated())
			}
			return errors.Join(errs...)
		},
	}
}

// printCreated lists the access that a removed user has left. Scripts read the names of the users from standard output.
func printCreated(a *cmdutil.App, user string, created []*skepv1.CreatedAccess) {
	if len(created) == 0 {
		return
	}
	nouns := map[string]string{"link": "web UI link", "token": "join token", "socket": "API access through service"}
	lines := []string{"warning: the access that " + user + " has created is still valid:"}
	for _, c := range created {
		noun := cmp.Or(nouns[c.GetKind()], c.GetKind())
		lines = append(lines, fmt.Sprintf("  %s %s (%s): `%s` removes it", noun, c.GetName(), c.GetRole(), c.GetCommand()))
	}
	lines = append(lines, exposure.Steps+" has the other steps after a departure.")
	_, _ = fmt.Fprintln(a.Err, strings.Join(lines, "\n")) // the user is removed either way
}

func whoamiCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "whoami",
		Short: "Show your identity and permissions",
		Long: `Show your identity on the connected daemon: your role, your stacks, and when your access expires. Swarm
users select their docker context with DOCKER_CONTEXT or docker context use.`,
		Example: `  skep whoami`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if _, err := a.ConnectSwarm(c.Context()); err != nil {
				return err
			}
			return cmdutil.ShowFromNode(c.Context(), a, (*skepclient.Client).WhoAmI, func(me *skepv1.WhoAmI) error {
				a.Infof("You are %s, %s.", me.GetWho(), describeAccess(&skepv1.User{Role: me.GetRole(), Stacks: me.GetStacks(), Teams: me.GetTeams()}))
				if me.GetIdentity() != "" {
					a.Infof("You are signed in until %s.", me.GetEnds().AsTime().Local().Format(dateAndMinute))
				} else if me.GetUser() != "" {
					a.Infof("Your certificate is valid until %s.", me.GetEnds().AsTime().Local().Format(time.DateOnly))
				}
				return nil
			})
		},
	}
}
