package agent

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestSessionError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &Agent{contact: contact{nodeID: "n"}}
		want := func(text string) {
			t.Helper()
			if err := a.SessionError(); (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
				t.Errorf("%v, want %q", err, text)
			}
		}
		a.contact.failed(errors.New("connection refused"))
		want("")
		time.Sleep(health.Grace)
		want("no session with a manager for 10s")
		a.contact.failed(errors.New("node forwarder was removed from swarm"))
		want("no session with a manager")
		a.contact.failed(errors.New("node not found"))
		want("the managers do not know this node")
		a.contact.failed(errors.New("node n was removed from swarm"))
		a.contact.failed(errors.New("connection refused"))
		want("this node was removed")
		a.contact.established()
		want("")
	})
}
