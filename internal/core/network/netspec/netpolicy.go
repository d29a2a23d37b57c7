package netspec

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// ClosedLabel is the network label that, if "true", denies traffic by default: a task in the network is reachable
	// only from the sources that its service lists in ReachLabel.
	ClosedLabel = "skep.closed"
	// ReachLabel is the service label that lists the allowed sources in closed networks. See package netpolicy.
	ReachLabel = "skep.reach"
	// EgressLabel is the service label that lists the allowed egress destinations outside the swarm's networks.
	EgressLabel = "skep.outward"
	// EgressAlias is the spelling of EgressLabel that users write. The API stores its value as EgressLabel too,
	// which all versions enforce, and hides that copy.
	EgressAlias = "skep.egress"
	// PoliciesLabel is the engine label that advertises that a node enforces network policies. Tasks that require
	// enforcement are scheduled only on such nodes.
	PoliciesLabel = "skep.net-policies"
	// IsolatesLabel is the engine label that advertises that a node keeps the tasks of teams apart.
	IsolatesLabel = "skep.isolates-teams"
)

// Closed reports whether a network is closed. The ingress network never is.
func Closed(n *api.Network) bool {
	return n.GetSpec().GetAnnotations().GetLabels()[ClosedLabel] == "true" && !model.Ingress(n)
}

// EnforcesPolicies reports whether a node enforces network policies. A node that has not described its engine yet is
// assumed to.
func EnforcesPolicies(d *api.NodeDescription) bool {
	return d.GetEngine() == nil || d.GetEngine().GetLabels()[PoliciesLabel] != ""
}

// NetPolicyOf decodes a resource of NetPolicyKind. It returns an empty policy if r is nil or cannot be decoded.
func NetPolicyOf(r *api.Resource) *skepv1.SwarmNetPolicy {
	p := new(skepv1.SwarmNetPolicy)
	if r == nil || r.GetPayload().UnmarshalTo(p) != nil {
		return new(skepv1.SwarmNetPolicy)
	}
	return p
}

// limited is the value of EgressLabel on a task with restricted egress or of a team, and on its container. The node does
// not start such a task until it has received the task's policy.
const limited = "limited"

// SetLimited marks a task as one that needs its network policy before it starts.
func SetLimited(t *api.Task) {
	if t.GetAnnotations() == nil {
		t.Annotations = new(api.Annotations)
	}
	if t.GetAnnotations().GetLabels() == nil {
		t.Annotations.Labels = map[string]string{}
	}
	t.Annotations.Labels[EgressLabel] = limited
}

// LimitLabel copies the mark of SetLimited from a task to its container's labels.
func LimitLabel(labels map[string]string, t *api.Task) {
	delete(labels, EgressLabel)
	if t.GetAnnotations().GetLabels()[EgressLabel] == limited {
		labels[EgressLabel] = limited
	}
}
