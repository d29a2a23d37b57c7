package ocispec

import "github.com/skep-dev/skep/internal/core/model"

// Protections returns what confines containers that ask for nothing else, in the order of
// model.Protections.
func (m *Machine) Protections() []string {
	var out []string
	for _, p := range []struct {
		name string
		on   bool
	}{
		{model.ProtectionAppArmor, m.AppArmor},
		{model.ProtectionSeccomp, !m.NoSeccomp && m.Seccomp != Unconfined},
		{model.ProtectionSELinux, m.SELinux},
		{model.ProtectionCgroupNS, !m.CgroupV1},
		{model.ProtectionNoNewPrivileges, m.NoNewPrivileges},
	} {
		if p.on {
			out = append(out, p.name)
		}
	}
	return out
}
