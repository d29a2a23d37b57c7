package ocispec

import "github.com/skep-dev/skep/internal/core/model/nodespec"

// Protections returns what confines containers that ask for nothing else, in the order of
// nodespec.Protections.
func (m *Machine) Protections() []string {
	var out []string
	for _, p := range []struct {
		name string
		on   bool
	}{
		{nodespec.ProtectionAppArmor, m.AppArmor},
		{nodespec.ProtectionSeccomp, !m.NoSeccomp && m.Seccomp != Unconfined},
		{nodespec.ProtectionSELinux, m.SELinux},
		{nodespec.ProtectionCgroupNS, !m.CgroupV1},
		{nodespec.ProtectionNoNewPrivileges, m.NoNewPrivileges},
	} {
		if p.on {
			out = append(out, p.name)
		}
	}
	return out
}
