package authz

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func TestRefusalWithoutObject(t *testing.T) {
	route := &httpapi.Route{Role: users.Admin, Summary: "requested a certificate for"}
	for object, want := range map[string]string{"": "cannot request a certificate: ", "a.test": "cannot request a certificate for a.test: "} {
		if _, err := refusal(Caller{Role: users.Viewer}, nil, route, object); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
