package server

import (
	"cmp"
	"net"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
)

// Page implements skepapi.Browsers.
func (b *browsers) Page(host string, port uint32, manager string) (page string, warnings []string, err error) {
	addr := b.users.cfg.UIAddr
	if addr == "" {
		return "", nil, model.Errorf(model.Precondition,
			"this daemon does not serve the web UI: start it with --ui-addr 0.0.0.0:8443, or use a manager that does")
	}
	if given := b.given.Load(); given == nil {
		warnings = []string{
			"browsers warn about the certificate, which the swarm issued itself: " +
				"give the managers one that browsers trust with --tlscert and --tlskey",
		}
	} else if host == "" {
		for _, name := range namesOf(given.Leaf) {
			if !strings.HasPrefix(name, "*") {
				host = name
				break
			}
		}
		if host == "" {
			return "", nil, model.Errorf(model.Invalid, "the certificate of --tlscert is for %s: choose the name for the browser with --manager",
				strings.Join(namesOf(given.Leaf), ", "))
		}
	} else if given.Leaf.VerifyHostname(host) != nil {
		return "", nil, model.Errorf(model.Invalid, "the certificate of --tlscert is for %s, and not for %s",
			strings.Join(namesOf(given.Leaf), ", "), host)
	}
	host = cmp.Or(host, b.users.cfg.LinkHost, manager)
	_, at, _ := net.SplitHostPort(addr) // the configuration was checked
	if port != 0 {
		at = strconv.Itoa(int(port))
	}
	return "https://" + net.JoinHostPort(host, at) + "/", warnings, nil
}
