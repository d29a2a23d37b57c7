package workload

import "github.com/skep-dev/skep/api"

// NotifyNone is the only value of NotifyLabel.
const NotifyNone = "none"

// Muted reports whether no notification may be sent about a service.
func Muted(s *api.Service) bool {
	return s.GetSpec().GetAnnotations().GetLabels()[NotifyLabel] == NotifyNone
}
