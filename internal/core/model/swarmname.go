package model

import (
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
)

// SwarmNameLabel is the label of the swarm that holds its name. Docker requires the name in the spec to be "default".
const SwarmNameLabel = "skep.name"

// maxSwarmName is the maximum length of a swarm's name, in characters.
const maxSwarmName = 40

// SwarmName returns the name of a swarm, or "" if it has none or the label is invalid.
func SwarmName(c *api.Cluster) string {
	name := c.GetSpec().GetAnnotations().GetLabels()[SwarmNameLabel]
	if CheckSwarmName(name) != nil {
		return ""
	}
	return name
}

// CheckSwarmName returns an error of the kind Invalid if name cannot be the name of a swarm.
func CheckSwarmName(name string) error {
	valid := name != "" && utf8.RuneCountInString(name) <= maxSwarmName
	for i, r := range name {
		valid = valid && (unicode.IsLetter(r) || unicode.IsDigit(r) || i > 0 && (r == '-' || r == '_' || r == '.'))
	}
	if !valid {
		return Errorf(Invalid, "swarm name %q is invalid: use 1 to %d letters, digits, dots, hyphens and underscores, "+
			"beginning with a letter or digit", name, maxSwarmName)
	}
	return nil
}
