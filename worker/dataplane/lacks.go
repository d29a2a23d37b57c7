package dataplane

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/platform/checks"
	"github.com/skep-dev/skep/worker/dataplane/firewall"
)

// maxTold bounds how many ports are named: managers store what is told.
const maxTold = 10

// Checks are this node's part of the list of what a machine should offer: a way for packets, and
// free ports.
func (d *Dataplane) Checks() []checks.Check {
	return []checks.Check{
		{
			Name: "firewall", Lost: "containers do not reach other machines or nodes, or published ports do not answer here",
			Remedy: "run `" + firewall.AllowCommand + "` on this node", Fresh: checkEvery,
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

// takenPorts names the published ports that something else of this node has.
func (d *Dataplane) takenPorts() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	told := d.mesh.Taken()
	if more := len(told) - maxTold; more > 0 {
		told = append(told[:maxTold], fmt.Sprintf("and %d more", more))
	}
	if len(told) == 0 {
		return nil
	}
	return errors.New(strings.Join(told, ", "))
}
