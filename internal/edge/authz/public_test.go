package authz

import (
	"fmt"
	"testing"
	"time"
)

func TestClientLimits(t *testing.T) {
	for _, form := range []string{"192.0.2.1:%d", "[2001:db8::%d]:1", "[2001:db8:0:%d::1]:1"} {
		limits, now := newPublicLimits(), time.Now()
		count := func(form string, at time.Time) (allowed int) {
			for i := range 200 {
				if limits.Allow(fmt.Sprintf(form, i), at) {
					allowed++
				}
			}
			return allowed
		}
		if burst, later := count(form, now), count(form, now.Add(time.Second)); burst != 120 || later != 2 {
			t.Errorf("%s: %d requests pass at once, and %d a second later", form, burst, later)
		}
		if others := count("198.51.100.%d:1", now.Add(time.Second)); others < 180 { // a few share its bucket
			t.Errorf("%s: only %d of 200 other clients pass", form, others)
		}
	}
}
