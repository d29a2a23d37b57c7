package runtime

import (
	"context"
	"net/http"

	"github.com/moby/moby/api/types/build"
)

// Builder builds images, which are then among those of Images. A runtime need not have it.
type Builder interface {
	// Build serves a build-related Docker API request. path is the request's path without the version
	// prefix. It returns an error only if it has not started the response.
	Build(w http.ResponseWriter, r *http.Request, path string) error
	// BuildFiles lists the digests of the files of a build context that are kept under a key.
	BuildFiles(key string) []string
	// BuildCache lists what is kept between builds.
	BuildCache(ctx context.Context) ([]build.CacheRecord, error)
}
