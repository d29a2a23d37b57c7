package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// selinux rejects nodes that would refuse the SELinux label that a task asks for. Docker Engines do not report whether
// they label containers, and accept any.
func selinux(t *api.Task) filter {
	if !optionsOf(t).ChoosesSELinuxLabel(t.GetSpec().GetContainer()) {
		return filter{}
	}
	return filter{"SELinux", plural("the SELinux label needs selinux-enabled, which is off on %s"), func(n *node) bool {
		d := n.GetDescription()
		return model.Foreign(d) || d.GetEngine().GetLabels()[nodespec.ProtectsLabel+nodespec.ProtectionSELinux] == "yes"
	}}
}
