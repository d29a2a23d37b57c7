package ui

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// planRenew requests a new certificate for a host.
func planRenew(_ context.Context, c *caller, form url.Values) (*plan, error) {
	host := form.Get("host")
	return &plan{
		Title: "Renew the certificate of " + host, Back: "routes", Command: "skep https renew " + printable.Command(host), Seen: host,
		Lines: []planfmt.Line{{
			Text: "a new certificate is ordered, which counts towards the authority's rate limits",
			More: []string{"the current one is served until then"},
		}},
		Apply: func(ctx context.Context) (string, error) {
			_, err := c.skep.RenewCertificates(ctx, &skepv1.RenewCertificatesRequest{Host: host})
			return "", err
		},
	}, nil
}

// planNetworkCheck checks the networks of all nodes. It is an action because it also repairs them.
func planNetworkCheck(_ context.Context, c *caller, _ url.Values) (*plan, error) {
	return &plan{
		Title: "Check and repair the networks", Back: "networks", Command: "skep net check",
		Lines: []planfmt.Line{
			{Text: "every node compares its links, addresses and rules with the desired state, and repairs any drift"},
			{Text: "every node probes the nodes that it shares a network with"},
		},
		Apply: func(ctx context.Context) (string, error) {
			report, err := c.skep.CheckNetworks(ctx, new(skepv1.CheckNetworksRequest))
			var out strings.Builder
			for _, n := range report.GetNodes() {
				for _, finding := range networkFindings(n) {
					fmt.Fprintf(&out, "%s: %s\n", n.GetNodeName(), finding)
				}
			}
			return out.String(), err
		},
	}, nil
}

func networkFindings(n *skepv1.NodeNetworks) (list []string) {
	if n.GetUnchecked() != "" {
		return []string{"not checked: " + n.GetUnchecked()}
	}
	for _, d := range n.GetDifferences() {
		outcome := " (not repaired)"
		if d.GetMended() {
			outcome = " (repaired)"
		}
		list = append(list, d.GetText()+outcome)
	}
	for _, f := range n.GetPaths() {
		list = append(list, f.GetText())
	}
	if n.GetError() != "" {
		list = append(list, "error: "+n.GetError())
	}
	if len(list) == 0 {
		return []string{"no drift, and no probe was lost"}
	}
	return list
}
