package health

import (
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// rotationProblems reports the nodes that a root certificate rotation is waiting for.
func rotationProblems(e *evaluation) []*skepv1.Problem {
	s := e.State
	rotation := s.Cluster().GetRootCa().GetRootRotation()
	root, err := pki.ParseRoot(rotation.GetCaCert(), nil)
	if rotation == nil || err != nil {
		return nil
	}
	issuer := pki.IssuerOf(root.Certs[0])
	var waiting []string
	total, failure := 0, ""
	for n := range s.Nodes() {
		total++
		if issuer.Issued(n) {
			continue
		}
		name := model.NodeName(n)
		if state := n.GetStatus().GetState(); state != api.NodeStatus_READY {
			name += " (" + strings.ToLower(state.String()) + ")"
		} else if reason := n.GetCertificate().GetStatus().GetErr(); reason != "" && failure == "" {
			failure = ". Node " + name + " has no new certificate: " + reason
		}
		waiting = append(waiting, name)
	}
	have := total - len(waiting)
	return Type{problemcode.RootRotation, Soon, OfSwarm}.Plain("the root certificate is being replaced", fmt.Sprintf(
		"%d of %d nodes have a new certificate, and it waits for %s%s. "+
			"Start those that are down, or remove them with `skep nodes rm NODE`",
		have, total, FewOf(waiting), failure))
}
