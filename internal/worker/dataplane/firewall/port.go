package firewall

import (
	"fmt"
	"slices"
	"strings"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// ClosedPort describes where the other firewalls drop connections from outside to a TCP port of the host, and how to open
// it; empty if they accept them. It changes no rule.
func (o *Others) ClosedPort(number uint16) (string, error) {
	f, err := o.read()
	if err != nil {
		return "", err
	}
	port := Port{Protocol: unix.IPPROTO_TCP, Number: number, Public: true, Clients: true}
	for _, p := range o.fromClients(port, nil, o.outside()) {
		for _, base := range f.deciding(p) {
			at, err := f.stops(base, p)
			if err != nil {
				return "", err
			}
			if at != nil {
				return fmt.Sprintf("the firewall of this manager blocks port %s for clients on the Internet (%s): "+
					"if the user connects from there, %s on each manager", port, at, f.howToOpen(at, port)), nil
			}
		}
	}
	return "", nil
}

// howToOpen returns the step with which an administrator opens a port in the firewall that drops it.
func (f *foreign) howToOpen(at *obstacle, port Port) string {
	table := at.chain.Table
	isUFW := slices.ContainsFunc(f.chains, func(ch *nftables.Chain) bool {
		return ch.Table.Name == table.Name && ch.Table.Family == table.Family && strings.HasPrefix(ch.Name, "ufw")
	})
	switch {
	case table.Name == "firewalld":
		zone := ""
		if f.zone != "" {
			zone = " --zone=" + f.zone
		}
		return fmt.Sprintf("run `firewall-cmd --permanent%s --add-port=%s && firewall-cmd --reload`", zone, port)
	case isUFW:
		return fmt.Sprintf("run `ufw allow %s`", port)
	}
	return fmt.Sprintf("add a rule that accepts %s to that chain", port)
}
