package layers_test

import (
	"io"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/layers"
)

func TestClosedConnectionIsTransient(t *testing.T) {
	for parts := range 2 {
		sent := 0
		_, r, err := layers.Receive(func() (*skepv1.ImageFilePart, error) {
			sent++
			if sent > parts {
				return nil, status.Error(codes.Canceled, "grpc: the client connection is closing")
			}
			return &skepv1.ImageFilePart{Size: 10}, nil
		}, func() {})
		if err == nil {
			_, err = io.ReadAll(r)
		}
		if model.KindOf(err) != model.Unavailable {
			t.Errorf("after %d parts: %v is of kind %v", parts, err, model.KindOf(err))
		}
	}
}
