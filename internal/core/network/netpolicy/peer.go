package netpolicy

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// Peer selects the sources that a service allows: one service, all services of a stack, or the whole network.
type Peer struct {
	// Service is the full name of a service.
	Service string
	// Stack is the stackname.Key of a stack.
	Stack string
}

// Any reports whether w selects every source in the network, including standalone containers.
func (w Peer) Any() bool { return w == Peer{} }

// Matches reports whether w selects the service with the given name. A stack never selects another tenant's service.
func (w Peer) Matches(owners teams.Owners, name string) bool {
	switch {
	case w.Service != "":
		return w.Service == name
	case w.Stack != "":
		return stackname.Contains(w.Stack, name) && owners.Grants(w.Stack, name)
	default:
		return true
	}
}

// String returns w in label syntax, in a form that is valid in any stack.
func (w Peer) String() string {
	switch {
	case w.Stack != "":
		return w.Stack + "_*"
	case w.Service == "":
		return "/*"
	case strings.Contains(w.Service, "_"):
		return w.Service
	default:
		return "/" + w.Service
	}
}

// names matches valid service and stack names.
var names = regexp.MustCompile(`^[a-zA-Z0-9](?:[-_]*[a-zA-Z0-9]+)*$`)

// parsePeer parses a selector relative to the given stack.
func parsePeer(text, stack string) (Peer, error) {
	name, absolute := strings.CutPrefix(text, "/")
	if name == "*" {
		if absolute {
			return Peer{}, nil
		}
		return Peer{Stack: stackname.Key(stack)}, nil
	}
	of, all := strings.CutSuffix(name, "_*")
	switch {
	case !names.MatchString(of):
		return Peer{}, fmt.Errorf("%q is not a valid service name: write web for a service of the same stack, "+
			"shop_web or shop_* for another stack, /web for a service without stack, /* for all services in the network", text)
	case all:
		return Peer{Stack: stackname.Key(of)}, nil
	case stack == "" || absolute || strings.Contains(name, "_"):
		return Peer{Service: name}, nil
	default:
		return Peer{Service: stack + "_" + name}, nil
	}
}
