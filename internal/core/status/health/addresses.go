package health

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
)

// addressAdvice helps servers that listen at $HOSTNAME, such as Next.js.
const addressAdvice = ". The program must listen at 0.0.0.0: if it uses its host name, add `HOSTNAME: 0.0.0.0` to its environment"

// oneAddressTask returns a serving task that listens at only one of its addresses, or nil.
func (v *service) oneAddressTask() *api.Task {
	for _, s := range v.slots {
		if s.state == serving && reason.OfTask(s.task).Has(reason.OneAddress) {
			return s.task
		}
	}
	return nil
}

// addressWarnings says which connections a service refuses because it listens at one address.
func (v *service) addressWarnings() []string {
	t := v.oneAddress
	if t == nil {
		return nil
	}
	r, refused := reason.OfTask(t), "from its other networks"
	if r.Has(reason.PortUnreachable) {
		refused = "to its published port"
	}
	return []string{"a task listens only at " + r.Subject + ", so it refuses connections " + refused + addressAdvice}
}

// addressProblems reports the services whose published port leads to an address at which they do not listen.
func addressProblems(e *evaluation) []*skepv1.Problem {
	return e.oneAddress(Type{problemcode.PublishedPortClosed, Impaired, OfServices}, true)
}

// addressNotes names the other services that listen at one address. Nothing may need to reach them at another.
func addressNotes(e *evaluation) []*skepv1.Problem {
	return e.oneAddress(Type{Code: problemcode.ListensAtOneAddress, Kind: OfServices}, false)
}

func (e *evaluation) oneAddress(as Type, portUnreachable bool) []*skepv1.Problem {
	var found Groups
	for _, v := range e.services {
		if t := v.oneAddress; t != nil && reason.OfTask(t).Has(reason.PortUnreachable) == portUnreachable {
			found.Add(v.addressWarnings()[0], v.GetName(), model.StatusTime(t))
		}
	}
	return found.Problems(as, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
	})
}
