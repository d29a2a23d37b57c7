package docker

import "github.com/skep-dev/skep/internal/core/model"

// NoSuchContainer returns the not-found error for a container reference.
func NoSuchContainer(ref string) error {
	return model.Errorf(model.NotFound, "No such container: %s", ref)
}

// NoSuchExec is the error for an exec that is not there.
func NoSuchExec(id string) error {
	return model.Errorf(model.NotFound, "No such exec instance: %s", id)
}

// NoSuchImage is the error for an image that is not there.
func NoSuchImage(ref string) error { return model.Errorf(model.NotFound, "No such image: %s", ref) }

// NoSuchVolume is the error for a volume that is not there.
func NoSuchVolume(name string) error {
	return model.Errorf(model.NotFound, "get %s: no such volume", name)
}
