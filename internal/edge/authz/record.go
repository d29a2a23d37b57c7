package authz

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// call is what a request's handler adds to the audit log. Only the handler's goroutine may change it.
type call struct {
	record     audit.Record
	references []objectRef
}

type callKey struct{}

func callOf(ctx context.Context) *call {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c
	}
	return new(call) // the request came through a tunnel, and the manager audits it
}

func recordOf(ctx context.Context) *audit.Record { return &callOf(ctx).record }

// SetObject sets the object of a request's audit record when the path does not name it.
func SetObject(ctx context.Context, name string) { recordOf(ctx).Object = name }

// SetService names the service of the container that a request is about.
func SetService(ctx context.Context, name string) { recordOf(ctx).Service = name }

// SetChange sets the summary of what a request changes, such as "role: viewer → operator". Auditors read it, so it must
// not contain a secret, an environment value or the content of a config.
func SetChange(ctx context.Context, summary string) { recordOf(ctx).Change = summary }

// SetDryRun marks whether a request only previews its change.
func SetDryRun(ctx context.Context, dryRun bool) { recordOf(ctx).DryRun = dryRun }

// SetRefused records a request as refused although its status does not say so, such as a plan with a rejected step.
func SetRefused(ctx context.Context, reason string) {
	record := recordOf(ctx)
	record.Outcome, record.Reason = audit.Refused, reason
}

// objectOf returns what the path or the query of a request names.
func objectOf(r *http.Request) string {
	for _, key := range []string{"id", "name", "registry"} {
		if v := r.PathValue(key); v != "" {
			return v
		}
	}
	query := r.URL.Query()
	for _, key := range []string{"name", "fromImage", "target", "repo"} {
		if v := query.Get(key); v != "" {
			return v
		}
	}
	return ""
}

// statusClientGone is the status of a request whose client disconnected before the response.
const statusClientGone = 499

// outcomeOf returns the outcome of a request by its status and its handler's error.
func outcomeOf(code int, failed error) string {
	switch {
	case code == http.StatusForbidden || code == http.StatusUnauthorized:
		return audit.Refused
	case code == statusClientGone, code >= http.StatusInternalServerError && uncertain(failed):
		return audit.Unknown
	case code >= http.StatusBadRequest || errors.Is(failed, httpapi.ErrInStream):
		return audit.Failed
	default:
		return audit.Done
	}
}

// uncertain reports whether a call that returned err may still take effect.
func uncertain(err error) bool {
	return err != nil && (errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded ||
		errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled ||
		strings.Contains(err.Error(), wire.Uncertain))
}
