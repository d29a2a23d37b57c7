package model

import (
	"slices"

	"github.com/skep-dev/skep/api"
)

// SkepOverlay is the network plugin that Skep nodes list in their descriptions in place of Docker Engine's "overlay".
// Skep's overlays are programmed from data that Skep's managers send, so Docker's scheduler must not place overlay
// tasks on these nodes. Managers also use it to recognize a Skep node. It is not a label because operators control
// labels.
const SkepOverlay = "skep-overlay"

// IsSkep reports whether a description is a Skep node's.
func IsSkep(d *api.NodeDescription) bool {
	return slices.ContainsFunc(d.GetEngine().GetPlugins(), func(p *api.PluginDescription) bool {
		return p.GetType() == "Network" && p.GetName() == SkepOverlay
	})
}

// Foreign reports whether a description is another engine's: Docker's. A node that has not
// described its engine yet is not foreign.
func Foreign(d *api.NodeDescription) bool { return d.GetEngine() != nil && !IsSkep(d) }

// TaskLabel is the label that marks a container as a swarm task for Docker's clients.
const TaskLabel = "com.docker.swarm.task"

// TaskIDLabel is the container label with the task's ID.
const TaskIDLabel = "com.docker.swarm.task.id"

// ServiceNameLabel is the container label with the name of the task's service.
const ServiceNameLabel = "com.docker.swarm.service.name"

// ServiceIDLabel is the container label with the ID of the task's service.
const ServiceIDLabel = "com.docker.swarm.service.id"
