package dataplane

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/dataplane/firewall"
)

// maxReportedPorts limits the number of ports in a report, because managers store it.
const maxReportedPorts = 10

// Checks returns the data plane's host checks: firewalls that pass its traffic, and free ports.
func (d *Dataplane) Checks() []checks.Check {
	return []checks.Check{
		{
			Name: "firewall", Lost: "containers do not reach other machines or nodes, or published ports do not answer here",
			Remedy: "run `" + firewall.AllowCommand + "` on this node", Fresh: checkEvery,
			Retry: 250 * time.Millisecond, // the probe reads a stored result, and users look at the status right after the remedy
			Probe: func(context.Context) error {
				if dropped := d.Blocked(); dropped != "" {
					return errors.New(dropped)
				}
				return nil
			},
		},
		{
			Name: "ports", Lost: "published ports do not answer at this node's addresses",
			Remedy: "stop what listens there, or publish other ports", Fresh: checkEvery,
			Probe: func(context.Context) error { return d.takenPorts() },
		},
		ClientAddressCheck(),
	}
}

// takenPorts reports the published ports that are already in use on this node.
func (d *Dataplane) takenPorts() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	told := d.mesh.Taken()
	if more := len(told) - maxReportedPorts; more > 0 {
		told = append(told[:maxReportedPorts], fmt.Sprintf("and %d more", more))
	}
	if len(told) == 0 {
		return nil
	}
	return errors.New(strings.Join(told, ", "))
}
