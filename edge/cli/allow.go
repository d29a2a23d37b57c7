package cli

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
)

const consentsPath = "/skep/v1/consents"

func (a *app) allowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "allow [CONSENT...]",
		Short: "Allow privileged mode, devices or host namespaces for services",
		Long: `Allow services of this swarm what Docker's swarm cannot give them. Nothing of it is allowed in a new
swarm, since whoever may create such a service can take over the nodes that it runs on:

  privileged       run privileged containers, which can do all that root of the node can
  devices          use devices of the node, GPUs among them
  host-namespaces  share the node's processes, memory, name and cgroups

Services ask for it by labels, such as skep.privileged=true, or by the keys of compose files. Only
admins can set these labels and run this command. Without arguments the command lists what is
allowed, and the services that ask for it.`,
		Example: `  # List what is allowed
  skep allow

  # Let services use GPUs and other devices
  skep allow devices`,
		ValidArgsFunction: completeConsents,
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 0 {
				return a.consents(c, nil)
			}
			return a.consents(c, map[string][]string{"allow": given})
		},
	}
}

func (a *app) disallowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "disallow CONSENT...",
		Short: "Revoke privileges granted with skep allow",
		Long: `Withdraw what skep allow gave. Tasks that run go on as they are. New tasks that need the consent wait,
and docker service ps says why: to stop the others as well, remove or change their services.`,
		Example:           `  skep disallow devices`,
		Args:              args(1, -1),
		ValidArgsFunction: completeConsents,
		RunE: func(c *cobra.Command, given []string) error {
			return a.consents(c, map[string][]string{"disallow": given})
		},
	}
}

func completeConsents(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	var names []string
	for _, c := range model.Consents() {
		names = append(names, cobra.CompletionWithDesc(string(c), c.Meaning()))
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// consents changes the consents, unless change is nil, and lists them.
func (a *app) consents(c *cobra.Command, change map[string][]string) error {
	var answer skepv1.ListConsentsResponse
	method, body := http.MethodGet, any(nil)
	if change != nil {
		method, body = http.MethodPost, change
	}
	d, data, err := a.ask(c.Context(), method, consentsPath, nil, body, &answer)
	if err != nil {
		return err
	}
	defer d.Close() //nolint:errcheck // only idle connections
	if a.json {
		return a.printJSON(json.RawMessage(data))
	}
	var rows [][]string
	for _, info := range answer.GetConsents() {
		state := "no"
		if info.GetAllowed() {
			state = "yes"
		}
		rows = append(rows, []string{info.GetName(), state, info.GetMeaning(), strings.Join(info.GetServices(), ",")})
	}
	return a.table([]string{"CONSENT", "ALLOWED", "SERVICES CAN", "USED BY"}, rows)
}
