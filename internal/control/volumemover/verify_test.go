package volumemover

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// answering returns a Dialer to a node that answers a request for verification with a reply. Without one, it hangs up.
func answering(reply *skepv1.VolumeReply) volumecall.Dialer {
	return func(context.Context, string) (io.ReadWriteCloser, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			conn, call := volumecall.New(far), new(skepv1.VolumeCall)
			if conn.Receive(call) == nil && call.GetVerify() && reply != nil {
				conn.Send(reply)
			}
		}()
		return near, nil
	}
}

func TestVerifyStandby(t *testing.T) {
	found := func(v *skepv1.StandbyVerification) *skepv1.VolumeReply { return &skepv1.VolumeReply{Verification: v} }
	for name, c := range map[string]struct {
		reply *skepv1.VolumeReply
		// refusal is a part of the error without --accept-damage, and result a part of the verification.
		refusal, result string
	}{
		"intact":       {found(&skepv1.StandbyVerification{VerifiedBytes: 4711}), "", "4711"},
		"no checksums": {found(&skepv1.StandbyVerification{Error: "no checksums"}), "", "no checksums"},
		"no answer":    {nil, "the connection ended", "the connection ended"},
		"damaged":      {found(&skepv1.StandbyVerification{Damaged: []string{"data/a", "data/b"}}), `"data/a", "data/b":`, "data/b"},
		"much damage":  {found(&skepv1.StandbyVerification{Damaged: slices.Repeat([]string{"data/a"}, 12)}), "at least 2 more", "data/a"},
	} {
		m := New(Config{State: fixture.NewState(t), Dial: answering(c.reply)})
		failover := &skepv1.VolumeTransfer{Slots: []*skepv1.Slot{{Service: "db", Slot: 1}}, From: "w1", To: "w2"}
		got, err := m.verifyStandby(t.Context(), failover, false)
		if c.refusal != "" {
			if err == nil || !strings.Contains(err.Error(), c.refusal) || !strings.Contains(err.Error(), "--accept-damage") {
				t.Errorf("%s: %v", name, err)
			}
			got, err = m.verifyStandby(t.Context(), failover, true)
		}
		if err != nil || !strings.Contains(got.String(), c.result) {
			t.Errorf("%s: the verification is {%v}: %v", name, got, err)
		}
	}
}
