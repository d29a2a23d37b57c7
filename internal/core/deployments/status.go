// Package deployments defines the records of the deployments that the leader runs, and how writes to services change
// them. A stack has at most one record, which exists while its deployment runs and after it has failed. The results of its
// last deployments are kept for a while. A summary covers the whole of a deployment, from before its build until the
// verdict on its rollouts, and outlives that record.
//
// The package has no state. Running a deployment is left to edge/deployer.
package deployments

import (
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// Max bounds the running and failed deployments of a swarm.
	Max = 100
	// MaxBytes bounds the services of one deployment.
	MaxBytes = 512 << 10
	// MaxMessage is the number of characters that the message of a deployment may have.
	MaxMessage = 200
)

// CheckMessage validates the message of a deployment.
func CheckMessage(text string) error {
	if !utf8.ValidString(text) || utf8.RuneCountInString(text) > MaxMessage || strings.ContainsFunc(text, unicode.IsControl) {
		return model.Invalidf("the message of a deployment must be one line of at most %d characters", MaxMessage)
	}
	return nil
}

// Records declares the deployments, by stack.
func Records() store.Collection[*skepv1.Deployment] {
	return store.Collection[*skepv1.Deployment]{Kind: model.DeploymentKind, Description: "a running or failed deployment of a stack"}
}

// Status describes a running or failed deployment.
type Status struct {
	// Who is the user who started it, as in the audit log.
	Stack, Who string
	Started    time.Time
	// Waiting is the progress of the service that it waits for, if any.
	Waiting string
	// Remaining are the names of the services that it has not deployed.
	Remaining []string
	// Error says why it failed, and Ended when. Both are zero while it runs.
	Error string
	Ended time.Time
}

// Of returns the deployment of a stack, or nil if it has none or is outside the snapshot's scope.
func Of(s *store.Snapshot, stack string) *Status {
	d := Records().Get(s, stack)
	if d == nil {
		return nil
	}
	return statusOf(d)
}

// All returns the deployments in the snapshot's scope, ordered by stack.
func All(s *store.Snapshot) []*Status {
	var list []*Status
	for _, d := range Records().List(s, "") {
		list = append(list, statusOf(d))
	}
	return list
}

// HasRoom reports whether a swarm can store a deployment of a stack.
func HasRoom(s *store.Snapshot, stack string) bool {
	n := 0
	for range s.Whole().Below(model.DeploymentKind) {
		n++
	}
	return n < Max || Records().Resource(s.Whole(), stack) != nil
}

// Images returns the images of the running deployments.
func Images(s *store.Snapshot) (list []string) {
	for _, d := range Records().List(s, "") {
		for _, service := range d.GetServices() {
			list = append(list, service.GetImages()...)
		}
	}
	return list
}

func statusOf(d *skepv1.Deployment) *Status {
	status := &Status{
		Stack: d.GetStack(), Who: d.GetPerson().GetWho(), Started: d.GetStarted().AsTime(), Waiting: d.GetWaiting(), Error: d.GetError(),
	}
	if d.GetEnded() != nil {
		status.Ended = d.GetEnded().AsTime()
	}
	for _, service := range d.GetServices() {
		if service.GetServiceId() == "" {
			status.Remaining = append(status.Remaining, service.GetName())
		}
	}
	return status
}
