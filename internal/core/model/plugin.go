package model

import "github.com/distribution/reference"

// PluginName returns the name that a node gives a plugin: the reference with a tag, and without a digest.
func PluginName(ref string) (string, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", Invalidf("invalid plugin name %q: %v", ref, err)
	}
	tag := "latest"
	if tagged, ok := named.(reference.Tagged); ok {
		tag = tagged.Tag()
	}
	return reference.FamiliarName(named) + ":" + tag, nil
}
