package volumespec

import "github.com/skep-dev/skep/api"

// StayLabel is the service label that, if "true", pins the successive tasks of each slot to the node that has their
// local data.
const StayLabel = "skep.stay"

// FenceLabel is the service label that, if "true", guarantees that a slot never has two running tasks: a replacement
// waits for as long as its predecessor might still be running.
const FenceLabel = "skep.fence"

// Stays reports whether a service's annotations have StayLabel.
func Stays(service *api.Annotations) bool { return service.GetLabels()[StayLabel] == "true" }

// OptsOutOfStay reports whether a service's annotations set StayLabel to false.
func OptsOutOfStay(service *api.Annotations) bool { return service.GetLabels()[StayLabel] == "false" }

// Fenced reports whether a service's annotations have FenceLabel.
func Fenced(service *api.Annotations) bool { return service.GetLabels()[FenceLabel] == "true" }
