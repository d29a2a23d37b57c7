package reach

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/core/stackname"
)

// Who selects the sources that a service allows: one service, all services of a stack, or the whole network.
type Who struct {
	// Service is the full name of a service.
	Service string
	// Stack is the stackname.Key of a stack.
	Stack string
}

// Everybody reports whether w selects every source in the network, including standalone containers.
func (w Who) Everybody() bool { return w == Who{} }

// Matches reports whether w selects the service with the given name.
func (w Who) Matches(name string) bool {
	switch {
	case w.Service != "":
		return w.Service == name
	case w.Stack != "":
		return stackname.Contains(w.Stack, name)
	default:
		return true
	}
}

// String returns w in label syntax, in a form that is valid in any stack.
func (w Who) String() string {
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

// who parses a selector relative to the given stack.
func who(text, stack string) (Who, error) {
	name, absolute := strings.CutPrefix(text, "/")
	if name == "*" {
		if absolute {
			return Who{}, nil
		}
		return Who{Stack: stackname.Key(stack)}, nil
	}
	of, all := strings.CutSuffix(name, "_*")
	switch {
	case !names.MatchString(of):
		return Who{}, fmt.Errorf("%q names no service: write web for a service of the same stack, shop_web or shop_* for another stack, /web for a service without stack, /* for everybody in the network", text)
	case all:
		return Who{Stack: stackname.Key(of)}, nil
	case stack == "" || absolute || strings.Contains(name, "_"):
		return Who{Service: name}, nil
	default:
		return Who{Service: stack + "_" + name}, nil
	}
}
