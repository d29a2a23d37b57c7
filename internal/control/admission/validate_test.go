package admission_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/admission"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestOversizedVariable(t *testing.T) {
	validate := func(size int) error {
		variable := "CERTS=" + strings.Repeat("x", size-len("CERTS="))
		return admission.ValidateService(fixture.Spec("web", fixture.WithContainer(func(c *api.ContainerSpec) { c.Env = []string{variable} })))
	}
	if err := validate(131071); err != nil {
		t.Errorf("the largest variable: %v", err)
	}
	if err := validate(131072); err == nil || !strings.Contains(err.Error(), "variable CERTS has 131072 bytes") {
		t.Errorf("one byte more: %v", err)
	}
}
