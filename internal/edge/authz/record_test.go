package authz

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/audit"
	"github.com/skep-dev/skep/internal/platform/wire"
)

func TestOutcome(t *testing.T) {
	for _, c := range []struct {
		status int
		err    error
		want   string
	}{
		{200, nil, audit.Done},
		{200, errors.New("write answer: broken pipe"), audit.Done},
		{200, errors.Join(httpapi.ErrInStream, errors.New("layer is missing")), audit.Failed},
		{403, errors.New("permission denied"), audit.Refused},
		{500, errors.New("update out of sequence"), audit.Failed},
		{499, context.Canceled, audit.Unknown},
		{500, status.Error(codes.DeadlineExceeded, "timeout"), audit.Unknown},
		{503, status.Error(codes.Unavailable, wire.Uncertain), audit.Unknown},
	} {
		if got := outcomeOf(c.status, c.err); got != c.want {
			t.Errorf("%d, %v: %s, want %s", c.status, c.err, got, c.want)
		}
	}
}
