package admissionrules

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

const containerKind = "container"

// CheckContainer returns the rule violations of a standalone container, described as a service spec. asRoot reports
// whether its image is known to start as root. Consents are not required: only administrators start such containers,
// and they are the ones who grant consents.
func (s Set) CheckContainer(spec *api.ServiceSpec, asRoot bool) []Finding {
	s.Allowed, s.kind = containeropt.Consents(), containerKind
	found := s.Check(nil, spec)
	c := spec.GetTask().GetContainer()
	mode := s.Mode(Rule{Name: NoRoot}, spec.GetAnnotations().GetName())
	if asRoot && c.GetUser() == "" && mode != Off {
		f := ImageRoot(c.GetImage())
		f.Instead = "set user in the compose file (docker run --user), or build the image with a USER"
		f.Refused, f.kind = mode == Enforce, containerKind
		found = append(found, f)
	}
	return found
}
