package deploy

import (
	"errors"

	skepclient "github.com/skep-dev/skep/client"
)

// HasStatus reports whether an error is a response with an HTTP status.
func HasStatus(err error, code int) bool {
	failure, ok := errors.AsType[*skepclient.Error](err)
	return ok && failure.StatusCode == code
}
