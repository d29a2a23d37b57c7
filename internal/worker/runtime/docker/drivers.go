package docker

import (
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
)

// DefaultLogDriver is the log driver of containers that name none.
const DefaultLogDriver = "json-file"

// LogDrivers lists the log drivers that the runtimes have, sorted. Nodes announce them to the
// managers, which send no task with another one.
func LogDrivers() []string {
	all := append(forwarder.Drivers(), DefaultLogDriver, "local", "none")
	slices.Sort(all)
	return all
}

// IsLogPlugin reports whether the name of a log driver can only be that of a plugin.
func IsLogPlugin(driver string) bool { return driver != "" && !slices.Contains(LogDrivers(), driver) }

// ForwardsLog reports whether a container's log goes to a log server or a plugin.
func ForwardsLog(l container.LogConfig) bool {
	return !slices.Contains([]string{"", DefaultLogDriver, "local", "none"}, l.Type)
}

// LogReadable returns an error if the node does not keep a container's log, or its log cache is disabled.
func LogReadable(l container.LogConfig) error {
	disabled, _ := strconv.ParseBool(l.Config["cache-disabled"]) // checked by LogOptions
	if l.Type == "none" || ForwardsLog(l) && disabled {
		return model.Errorf(model.Unimplemented, "configured logging driver does not support reading")
	}
	return nil
}
