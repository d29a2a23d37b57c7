package store

import (
	"io"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

func defaultsSetting() Setting[*skepv1.SwarmDefaults] {
	return Setting[*skepv1.SwarmDefaults]{
		Kind:        model.DefaultsKind,
		Description: "how closely containers are confined by default, set by skep defaults",
	}
}

// Defaults returns the default security options for containers, or nil if none are stored.
func (s *Snapshot) Defaults() containeropt.Defaults {
	stored := defaultsSetting().Get(s)
	if stored == nil {
		return nil
	}
	out := make(containeropt.Defaults, len(stored.GetDefaults()))
	for _, d := range stored.GetDefaults() {
		h, err := containeropt.ReadHardening(d.GetValues())
		if err != nil {
			continue // written by a newer version of Skep, whose managers lead the swarm
		}
		out[d.GetStack()] = h
	}
	return out
}

// SetDefaults stores the default security options for containers. IDs are taken from random.
func (tx *Tx) SetDefaults(random io.Reader, d containeropt.Defaults) error {
	stored := new(skepv1.SwarmDefaults)
	for _, stack := range slices.Sorted(maps.Keys(d)) {
		if values := d[stack].Values(); len(values) > 0 {
			stored.Defaults = append(stored.Defaults, &skepv1.StackDefaults{Stack: stack, Values: values})
		}
	}
	return defaultsSetting().Put(tx, random, stored)
}
