package httpapi

import "strings"

// Action returns the route's summary in the infinitive, for error messages: "remove service". It is empty if the route
// has no summary.
func (r *Route) Action() string {
	verb, rest, _ := strings.Cut(r.Summary, " ")
	switch verb {
	case "":
		return ""
	case "read", "set":
	case "left":
		verb = "leave"
	case "began":
		verb = "begin"
	case "took":
		verb = "take"
	case "built":
		verb = "build"
	case "applied", "copied":
		verb = strings.TrimSuffix(verb, "ied") + "y"
	case "planned", "skipped", "stopped", "tagged", "committed":
		verb = verb[:len(verb)-len("ned")]
	case "changed", "created", "deleted", "disabled", "enabled", "freed", "moved", "paused", "promoted", "rebalanced",
		"released", "removed", "renamed", "replaced", "restored", "resumed", "revoked",
		"rotated", "saved", "stored", "unpaused", "updated", "upgraded":
		verb = strings.TrimSuffix(verb, "d")
	default:
		verb = strings.TrimSuffix(verb, "ed")
	}
	return strings.TrimSpace(verb + " " + rest)
}
