package deploy

import (
	"errors"
	"net/http"

	skepclient "github.com/skep-dev/skep/client"
)

// NotSupported reports whether a request failed because the manager, or the leader that it called, is too old for it.
// During a rolling upgrade, either can be the older one.
func NotSupported(err error) bool {
	return errors.Is(err, skepclient.ErrNotSupported) || HasStatus(err, http.StatusNotImplemented)
}

// HasStatus reports whether an error is a response with an HTTP status.
func HasStatus(err error, code int) bool {
	failure, ok := errors.AsType[*skepclient.Error](err)
	return ok && failure.StatusCode == code
}
