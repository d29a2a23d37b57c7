package kernel

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// afterMainTable is the priority of routing rules for the destinations that the main table has no route to.
const afterMainTable = 32767

// EnsureUDPReplyRules creates or repairs the routing rules that select a table for IPv6 datagrams from some ports.
//
// A container has no default route for IPv6, so that its own connections fall back to IPv4 at once. But a server that
// listens on all addresses needs a route to send a reply, and only the source port tells a reply from other datagrams.
func EnsureUDPReplyRules(h *netlink.Handle, table int, ports []uint16, x *Report, what string) error {
	have, err := Dump(func() ([]netlink.Rule, error) { return h.RuleList(netlink.FAMILY_V6) })
	if err != nil {
		return fmt.Errorf("list routing rules: %w", err)
	}
	rule := func(ports netlink.RulePortRange) *netlink.Rule {
		r := netlink.NewRule()
		r.Family, r.Priority, r.Table, r.IPProto, r.Sport = netlink.FAMILY_V6, afterMainTable, table, unix.IPPROTO_UDP, &ports
		return r
	}
	stale := map[netlink.RulePortRange]bool{}
	for _, r := range have {
		if r.Table == table && r.Sport != nil {
			stale[*r.Sport] = true
		}
	}
	var errs []error
	for _, want := range portRanges(ports) {
		if !stale[want] && x.Add(KindLink, "%s: the rule for replies from UDP port %d is missing", what, want.Start) {
			errs = append(errs, h.RuleAdd(rule(want)))
		}
		delete(stale, want)
	}
	for old := range stale {
		if x.Add(KindLink, "%s: UDP port %d has a rule for replies, but is not published", what, old.Start) {
			errs = append(errs, h.RuleDel(rule(old)))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("update the routing rules for UDP replies: %w", err)
	}
	return nil
}

// portRanges merges ports into ranges. It omits 0 and 65535, which the kernel refuses in a rule.
func portRanges(ports []uint16) (ranges []netlink.RulePortRange) {
	for _, port := range slices.Sorted(slices.Values(ports)) {
		switch last := len(ranges) - 1; {
		case port == 0 || port == math.MaxUint16:
		case last >= 0 && port <= ranges[last].End+1:
			ranges[last].End = port
		default:
			ranges = append(ranges, netlink.RulePortRange{Start: port, End: port})
		}
	}
	return ranges
}
