package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

// Trust sets the function that returns why a service's image must not run, or "" if it may. Set again if its results
// may have changed, to retry pending tasks.
func (s *State) Trust(untrusted func(service, image string) string, again bool) {
	s.untrusted = untrusted
	if again {
		s.tryAll()
	}
}

// signature rejects every node while one of a task's images lacks a required signature.
func (s *State) signature(t *api.Task) filter {
	if s.untrusted == nil {
		return filter{}
	}
	for _, image := range imagespec.ImagesOf(t.GetSpec().GetContainer()) {
		if why := s.untrusted(t.GetServiceAnnotations().GetName(), image); why != "" {
			return filter{"Signature", func(int) string { return why }, func(*node) bool { return false }}
		}
	}
	return filter{}
}
