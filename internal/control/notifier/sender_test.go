package notifier_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/notifier"
)

// replying is a transport that responds with the status 200 and a body.
type replying string

func (body replying) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(string(body)))}, nil
}

func TestHeartbeatOfUnknownCheckFails(t *testing.T) {
	target := &skepv1.NotifyTarget{HeartbeatUrl: "https://monitor.test/ping/1"}
	for body, fails := range map[replying]bool{"": false, "OK": false, "OK (not found)": true} {
		if err := (notifier.Sender{Transport: body}).Beat(t.Context(), target); (err != nil) != fails {
			t.Errorf("the body %q: %v", body, err)
		}
	}
}
