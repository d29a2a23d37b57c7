package nodespec

import "github.com/skep-dev/skep/api"

// CannotStartLabel is the engine label of a node on which a write or a start has failed or hung for a cause of the node,
// such as a full disk. Its value describes the cause. The node removes it when it has recovered.
const CannotStartLabel = "skep.cannot-start"

// StartFault returns why a node cannot start tasks, or "" if it can. n may be nil.
func StartFault(n *api.Node) string {
	return n.GetDescription().GetEngine().GetLabels()[CannotStartLabel]
}

// CannotStart reports whether a node has a StartFault.
func CannotStart(n *api.Node) bool { return StartFault(n) != "" }

// SetStartFault sets the cause in a description, or removes it if that is "".
func SetStartFault(d *api.NodeDescription, cause string) {
	if cause == "" {
		delete(d.GetEngine().GetLabels(), CannotStartLabel)
		return
	}
	if d.GetEngine() == nil {
		d.Engine = new(api.EngineDescription)
	}
	if d.GetEngine().GetLabels() == nil {
		d.Engine.Labels = map[string]string{}
	}
	d.Engine.Labels[CannotStartLabel] = cause
}
