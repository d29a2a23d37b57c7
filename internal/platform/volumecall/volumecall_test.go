package volumecall

import (
	"io"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
)

func TestFailureKeepsItsKindAndOutput(t *testing.T) {
	const output = ", and wrote PRIVATE"
	in, node := io.Pipe()
	go func() {
		_, _ = protodelim.MarshalTo(node, &skepv1.VolumeReply{Output: output})
		node.CloseWithError(model.Errorf(model.Precondition, "the dump failed%s", output))
	}()
	err := New(struct {
		io.ReadCloser
		io.Writer
	}{in, io.Discard}).ReceiveReply(new(skepv1.VolumeReply))
	if model.KindOf(err) != model.Precondition || reason.WithoutOutput(err.Error(), reason.OfError(err).Output) != "the dump failed" {
		t.Errorf("got %v with %v", err, reason.OfError(err))
	}
}
