package forwarder

import (
	"maps"
	"testing"

	"github.com/skep-dev/skep/internal/core/access/admissionrules"
)

func TestOptionsAreClassified(t *testing.T) {
	all := shared()
	for _, options := range drivers() {
		maps.Copy(all, options)
	}
	for name := range all {
		if admissionrules.LogOptionClass(name) == admissionrules.Unclassified {
			t.Errorf("package policy has no class for the log option %s: decide whether an operator may set it", name)
		}
	}
}
