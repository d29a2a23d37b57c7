package cli

import (
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
)

func (a *app) pauseCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "pause SERVICE",
		Short: "Pause the update of a service",
		Long: `Pause the update or rollback of a service. Tasks already replaced are kept, and no more are replaced.
Running tasks are not affected. Continue with skep resume, or revert with skep rollback.`,
		Example: `  skep pause shop_web`,
		Args:    args(1, 1),
		RunE:    func(c *cobra.Command, given []string) error { return a.setPace(c, given[0], "pause") },
	}
}

func (a *app) resumeCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "resume SERVICE",
		Short: "Resume a paused update of a service",
		Long: `Resume an update or rollback that was paused by skep pause or by task failures. The failure count is
reset.`,
		Example: `  skep resume shop_web`,
		Args:    args(1, 1),
		RunE:    func(c *cobra.Command, given []string) error { return a.setPace(c, given[0], "resume") },
	}
}

func (a *app) setPace(c *cobra.Command, service, how string) error {
	var answer skepv1.SetPausedResponse
	d, data, err := a.ask(c.Context(), http.MethodPost, "/skep/v1/services/"+url.PathEscape(service)+"/"+how, nil, nil, &answer)
	if err != nil {
		return err
	}
	defer d.Close() //nolint:errcheck // only idle connections
	if a.json {
		return a.printJSON(json.RawMessage(data))
	}
	a.say("service %s: %s", service, answer.GetState())
	return nil
}
