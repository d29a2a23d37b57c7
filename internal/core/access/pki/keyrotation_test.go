package pki

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestRotationWait(t *testing.T) {
	last := time.Date(2026, 11, 27, 12, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		what   string
		wanted uint32
		age    time.Duration
		want   time.Duration
	}{
		{"by age", 0, time.Hour, 11 * time.Hour},
		{"long ago", 0, 48 * time.Hour, 0},
		{"asked for", 2, time.Hour, 0},
		{"by age, from the future", 0, -24 * time.Hour, 0},
		{"asked for, from the future", 1, -24 * time.Hour, 0},
		{"by a clock that differs a little", 0, -time.Second, 12 * time.Hour},
	} {
		r := &skepv1.KeyRotation{Wanted: c.wanted, Rotated: timestamppb.New(last)}
		if got := RotationWait(r, last.Add(c.age)); got != c.want {
			t.Errorf("%s: waits %v, want %v", c.what, got, c.want)
		}
	}
	if got := RotationWait(new(skepv1.KeyRotation), last); got != 0 {
		t.Errorf("before the first: waits %v", got)
	}
}
