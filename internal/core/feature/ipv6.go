package feature

import "github.com/skep-dev/skep/api"

// ServesIPv6 reports whether a node gives running tasks IPv6 addresses, and lets them reply to IPv6 clients over UDP.
func ServesIPv6(d *api.NodeDescription) bool { return LevelOf(d) >= LevelNewest }
