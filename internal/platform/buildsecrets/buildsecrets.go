// Package buildsecrets sends the secrets of an image build to the builder, and masks them in its output. They travel in a
// header, which is neither logged nor stored. The package has no state, and a Masker belongs to one goroutine.
package buildsecrets

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

const (
	// header has a JSON object of values in base64, by ID. skep-buildkit reads it.
	header = "Skep-Build-Secrets"
	// maxBytes bounds the secrets of a build, so that they fit into the headers of a request.
	maxBytes = 500 << 10
)

// Values are the secrets of one build, by the IDs with which its Dockerfile mounts them.
type Values map[string][]byte

type valuesKey struct{}

// NewContext returns a context whose requests carry the values. Docker's client has no other way to add a header to one
// request.
func NewContext(ctx context.Context, values Values) context.Context {
	return context.WithValue(ctx, valuesKey{}, values)
}

// Check rejects values that are too large.
func (v Values) Check() error {
	size := 0
	for _, value := range v {
		size += len(value)
	}
	if size > maxBytes {
		return fmt.Errorf("its secrets have %d bytes, but the limit is %d KiB: put large files into the build context", size, maxBytes>>10)
	}
	return nil
}

// AddHeader is a request hook for Docker's client. It adds the values from NewContext, if there are any.
func AddHeader(r *http.Request) error {
	values, _ := r.Context().Value(valuesKey{}).(Values)
	if len(values) == 0 {
		return nil
	}
	encoded, err := json.Marshal(values)
	r.Header.Set(header, string(encoded))
	return err
}
