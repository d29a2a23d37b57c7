package store

import (
	"io"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

func admissionSetting() Setting[*skepv1.AdmissionRules] {
	return Setting[*skepv1.AdmissionRules]{
		Kind:        model.AdmissionKind,
		Description: "rules for services, set by skep policy",
	}
}

// Admission returns the admission rules for services, or nil if there are none.
func (s *Snapshot) Admission() *skepv1.AdmissionRules {
	return admissionSetting().Get(s)
}

// SetAdmission stores the admission rules for services. IDs are taken from random.
func (tx *Tx) SetAdmission(random io.Reader, rules *skepv1.AdmissionRules) error {
	return admissionSetting().Put(tx, random, rules)
}
