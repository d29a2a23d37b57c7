package accesscmd

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func uiLinkCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "link",
		Short: "Manage access links for the web UI",
		Long: `Give other users access to the web UI through links, each with a role, stacks and an expiry. They
need only a browser. The managers serve the web UI at the name of skep ui serve, or at their --ui-addr.`,
		Example: `  skep ui link add alice --role viewer --for 8h
  skep ui link ls
  skep ui link rm alice`,
	}
	c.AddCommand(uiLinkAddCommand(a), uiLinkLsCommand(a), uiLinkRmCommand(a))
	c.Args, c.RunE, c.DisableFlagsInUseLine = cobra.ArbitraryArgs, cmdutil.RequireSubcommand, true
	return c
}

func uiLinkAddCommand(a *cmdutil.App) *cobra.Command {
	var (
		role, host      string
		stacks, inTeams []string
		life            time.Duration
	)
	c := &cobra.Command{
		Use:   "add NAME",
		Short: "Create an access link for the web UI",
		Long: `Create a link that grants access to the web UI. Roles:
` + rolesHelp + `

The web UI shows logs and configs, so a link cannot have the role auditor.

The link works in one browser, and survives closing it. A second device needs its own link. Opening a
used link offers to revoke it. The link is shown only once.

It leads to the name of skep ui serve, where an admin has only an operator's rights. If the daemon has
--ui-addr, the link leads there for an admin, without such a name, or if --manager names another host.`,
		Example: `  skep ui link add alice --role viewer --for 8h

  # A user who deploys the stack shop, for a month
  skep ui link add bob --role operator --stack shop --for 720h`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			name, port, err := hostAndPort(host)
			if err != nil {
				return err
			}
			code := users.LinkText(given[0], rand.Text())
			want := &skepv1.CertificateRequest{Link: users.LinkDigest(code), Life: durationpb.New(life), Host: name, Port: uint32(port)}
			answer, err := issue(c.Context(), a, want, cmdutil.With((*skepclient.Client).AddUser, &skepv1.AddUserRequest{
				Name: given[0], Role: role, Stacks: stacks, Teams: inTeams, Certificate: want,
			}))
			if err != nil {
				return err
			}
			for _, w := range answer.GetWarnings() {
				_, _ = fmt.Fprintln(a.Err, "WARNING: "+w) // a write error cannot be reported
			}
			user, ends, link := answer.GetUser(), answer.GetInfo().GetEnds().AsTime(), answer.GetPage()+"#"+code
			others := atHosts(link, answer.GetInfo().GetOtherHosts())
			if a.JSON {
				return a.PrintJSON(map[string]any{
					"user": user.GetName(), "role": user.GetRole(), "stacks": append([]string{}, user.GetStacks()...), "link": link,
					"teams": append([]string{}, user.GetTeams()...), "ends": ends.Format(time.RFC3339),
					"warnings": append([]string{}, answer.GetWarnings()...), "links": append([]string{link}, others...),
				})
			}
			a.Infof("User %s is %s, until %s.\nGive this link to %s alone. It opens in one browser:\n\n    %s\n",
				user.GetName(), describeAccess(user), ends.Local().Format("2006-01-02 15:04"), user.GetName(), link)
			for _, other := range others {
				a.Infof("If the browser cannot reach that host, the same link works as:\n\n    %s\n", other)
			}
			if inNode := a.DevExec(); inNode != "" {
				a.Infof("This host has no route to a dev swarm, so the link opens only inside the node: %sBROWSER\n"+
					"To see the web UI on this host, run skep ui.", inNode)
			}
			return nil
		},
	}
	c.Flags().StringVar(&role, "role", "viewer", "role of the user: viewer, operator or admin")
	scopeFlags(c, &inTeams, &stacks)
	c.Flags().DurationVar(&life, "for", 8*time.Hour, "time until the link expires, at most 2160h")
	c.Flags().StringVar(&host, "manager", "",
		"name or address, with the port if it differs, at which the browser reaches managers")
	return c
}

// atHosts returns a link with each of the hosts in place of its own.
func atHosts(link string, hosts []string) (links []string) {
	u, err := url.Parse(link)
	if err != nil {
		return nil
	}
	for _, host := range hosts {
		u.Host = net.JoinHostPort(host, u.Port())
		links = append(links, u.String())
	}
	return links
}

// hostAndPort reads HOST or HOST:PORT.
func hostAndPort(text string) (host string, port uint16, err error) {
	host, at, err := net.SplitHostPort(text)
	if err != nil {
		return strings.Trim(text, "[]"), 0, nil //nolint:nilerr // there is no port
	}
	n, err := strconv.ParseUint(at, 10, 16)
	if err != nil || n == 0 || host == "" {
		return "", 0, fmt.Errorf("--manager %q is neither HOST nor HOST:PORT", text)
	}
	return host, uint16(n), nil
}

func uiLinkLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the access links for the web UI",
		Long: `List the web UI links with their permissions, expiry and creator, and whether they have been opened. The
links themselves are not shown.`,
		Example: `  skep ui link ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			answer, err := cmdutil.Call(c.Context(), a, (*skepclient.Client).ListUsers)
			if err != nil {
				return err
			}
			type row struct {
				User   string    `json:"user"`
				Role   string    `json:"role"`
				Stacks []string  `json:"stacks"`
				Ends   time.Time `json:"ends"`
				Opened bool      `json:"opened"`
				MadeBy string    `json:"made_by"`
				Teams  []string  `json:"teams,omitempty"`
			}
			list := []row{}
			var rows [][]string
			for _, info := range answer.GetUsers() {
				u, link := info.GetUser(), users.LinkOf(info.GetUser())
				if link == nil {
					continue
				}
				r := row{
					u.GetName(), u.GetRole(), append([]string{}, u.GetStacks()...), link.GetEnds().AsTime(), link.GetDigest() != "", u.GetMadeBy(),
					u.GetTeams(),
				}
				list = append(list, r)
				state := "not opened"
				switch {
				case !r.Ends.After(time.Now()):
					state = "ended"
				case r.Opened:
					state = "open"
				}
				rows = append(rows, []string{
					r.User, r.Role, scopeOf(u), r.Ends.Local().Format("2006-01-02 15:04"), state, r.MadeBy,
				})
			}
			if a.JSON {
				return a.PrintJSON(list)
			}
			if len(rows) == 0 {
				a.Infof("There are no links. To make one: skep ui link add NAME --role viewer --for 8h")
				return nil
			}
			return a.Table([]string{"USER", "ROLE", "STACKS", "ENDS", "STATE", "BY"}, rows)
		},
	}
}

func uiLinkRmCommand(a *cmdutil.App) *cobra.Command {
	c := userRmCommand(a)
	c.Use, c.Short = "rm USER...", "Revoke access links for the web UI"
	c.Long = `Revoke web UI links, opened or not. All managers reject their sessions within seconds.`
	c.Example = `  skep ui link rm alice`
	remove := c.RunE
	c.RunE = func(c *cobra.Command, given []string) error {
		answer, err := cmdutil.Call(c.Context(), a, (*skepclient.Client).ListUsers)
		if err != nil {
			return err
		}
		for _, info := range answer.GetUsers() {
			if name := info.GetUser().GetName(); slices.Contains(given, name) && users.LinkOf(info.GetUser()) == nil {
				return fmt.Errorf("user %s has no link, but a file or single sign-on: `skep user rm %[1]s` removes that user", name)
			}
		}
		return remove(c, given)
	}
	return c
}
