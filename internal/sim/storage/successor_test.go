package storage

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// TestSuccessorOfProtectedWriter replaces db after an unprotected writer of its volume has started on an empty copy.
func TestSuccessorOfProtectedWriter(t *testing.T) {
	split := func(u *user) {
		u.deploy(serviceSpec("web", 1, map[string]string{volumespec.StayLabel: "false"}, "data"))
		u.change("n1", cut)
		u.change("n1", reconnect)
		u.wantOn("db", "n1")
		u.wantOn("web", "n2")
		u.must(u.remove(u.service("db")))
	}
	scenario(t, "a protected writer goes to the home", func(u *user) {
		split(u)
		u.deploy(serviceSpec("app", 1, nil, "data"))
		u.unlocked(func() { u.stop(); u.lead() })
		u.settle()
		u.wantOn("app", "n1")
	})
	scenario(t, "status asks the unprotected writer to switch", func(u *user) {
		split(u)
		u.deploy(serviceSpec("app", 1, nil, "data"))
		u.wantStatus("`skep volume assign web.1 n1`")
		if got := u.oracle.status(); strings.Contains(got, "assign app.1") {
			u.Errorf("status says:\n%s", got)
		}
	})
	scenario(t, "status names the former home until it is dismissed", func(u *user) {
		split(u)
		u.deploy(serviceSpec("app", 1, nil, "data"))
		u.assignTo("app", "n2")
		u.wantStatus("`skep volume assign app.1 n1`")
		u.must(u.dismiss(u.slot("app")))
		u.wantStatus()
	})
	scenario(t, "a reader goes to the home, also before the successor", func(u *user) {
		split(u)
		u.deploy(serviceSpec("export", 1, nil, "data:ro"))
		u.wantOn("export", "n1")
	})
}
