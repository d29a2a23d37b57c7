package nodespec

import "github.com/skep-dev/skep/api"

// The container security features that a host may have, as `docker info` names them.
const (
	ProtectionAppArmor        = "apparmor"
	ProtectionSeccomp         = "seccomp"
	ProtectionSELinux         = "selinux"
	ProtectionCgroupNS        = "cgroupns"
	ProtectionNoNewPrivileges = "no-new-privileges"
	ProtectionUserNS          = "userns"
)

// Protections returns the names of all security features in display order.
func Protections() []string {
	return []string{ProtectionAppArmor, ProtectionSeccomp, ProtectionSELinux, ProtectionCgroupNS, ProtectionNoNewPrivileges, ProtectionUserNS}
}

// ProtectsLabel is the prefix of the engine labels that report which security features a node applies by default.
// The feature's name follows the prefix, and the value is yes or no.
const ProtectsLabel = "skep.protects."

// ProtectionsOf returns the security features that a node reports as enabled and as disabled. Both are empty for
// Docker Engines and older versions of Skep, which do not report them.
func ProtectionsOf(d *api.NodeDescription) (has, lacks []string) {
	for _, name := range Protections() {
		switch d.GetEngine().GetLabels()[ProtectsLabel+name] {
		case "yes":
			has = append(has, name)
		case "no":
			lacks = append(lacks, name)
		}
	}
	return has, lacks
}
