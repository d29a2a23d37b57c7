package admissionrules_test

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/labels"
)

func TestLabelsAreClassified(t *testing.T) {
	writable := []labels.Object{labels.Service, labels.Container, labels.Network, labels.Secret, labels.Config}
	classes := admissionrules.LabelClasses()
	for _, l := range labels.All() {
		if slices.ContainsFunc(l.On, func(o labels.Object) bool { return slices.Contains(writable, o) }) && classes[l.Key] == admissionrules.Unclassified {
			t.Errorf("labelClasses lacks %s: decide whether an operator may set it", l.Key)
		}
		delete(classes, l.Key)
	}
	for name := range classes {
		t.Errorf("labelClasses has %s, which is not declared", name)
	}
}
