package health

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/encryptall"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// unencryptedProblems reports overlay networks whose traffic crosses public addresses without encryption.
func unencryptedProblems(e *evaluation) []*skepv1.Problem {
	networks, publicNodes := encryptall.Exposed(e.State)
	var nodes Groups
	for _, name := range publicNodes {
		nodes.Add("", name, time.Time{})
	}
	return nodes.Problems(Type{problemcode.UnencryptedTraffic, Soon, OfNodes}, func(_ string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: "others can read and forge the traffic of " + subject("network", networks) + ", which crosses the public address of " +
				subject("node", names) + " unencrypted: `skep net encrypt` encrypts it without restarting any task",
			Command: "skep net encrypt",
		}
	})
}
