package checks

import (
	"context"
	"errors"
	"time"

	"github.com/skep-dev/skep/internal/platform/hostaddr"
)

// egressCheck detects a host that reaches the Internet while its containers do not.
func egressCheck() Check {
	return Check{
		Name: "egress", For: "containers can use this host's routes", Fresh: time.Minute,
		Lost: "containers do not reach the Internet", Remedy: "give the host a public IPv4 address, or an IPv4 route through a NAT gateway",
		Probe: func(context.Context) error {
			if v4, v6 := hostaddr.DefaultSources(); !v4.IsValid() && v6.IsValid() {
				return errors.New("they use IPv4, and the host has a default route only for IPv6")
			}
			return nil
		},
	}
}

// defaultRouteCheck detects an isolated host. That is often intended, so a running node does not report it.
func defaultRouteCheck() Check {
	return Check{
		Name: "default-route", For: "access to other networks", Minor: true,
		Lost: "neither the node nor its containers reach the Internet", Remedy: "add one, unless the host is meant to be isolated",
		Probe: func(context.Context) error {
			if v4, v6 := hostaddr.DefaultSources(); !v4.IsValid() && !v6.IsValid() {
				return errors.New("the host has no default route")
			}
			return nil
		},
	}
}
