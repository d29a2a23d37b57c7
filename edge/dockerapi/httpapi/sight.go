package httpapi

import "context"

// Sight is the caller's scope: it decides which of a node's objects are visible to a request.
type Sight interface {
	// Container reports whether a container is visible, given the labels that the runtime sets on task containers.
	Container(labels map[string]string) bool
	Volume(name string) bool
	// Image reports whether an image with any of these names is visible.
	Image(names []string) bool
}

type sightKey struct{}

// WithSight returns a context whose requests see only what s allows.
func WithSight(ctx context.Context, s Sight) context.Context {
	return context.WithValue(ctx, sightKey{}, s)
}

// SightOf returns the scope of a request, or nil if it is unrestricted.
func SightOf(ctx context.Context) Sight {
	s, _ := ctx.Value(sightKey{}).(Sight)
	return s
}
