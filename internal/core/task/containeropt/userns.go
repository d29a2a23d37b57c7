package containeropt

const (
	// UserNSAuto is the user namespace mode in which each container has its own range of host IDs.
	UserNSAuto = "auto"
	// UserNSLabel is the engine label of nodes that can run containers in user namespaces.
	UserNSLabel = "skep.user-namespaces"
)

// UserNSConflict names a setting that keeps a service with these options from running in a user namespace, or returns "".
func (o *Options) UserNSConflict(hostNetwork bool) string {
	switch {
	case o.Privileged:
		return "the label " + OptionLabel("privileged")
	case o.PID == "host":
		return "the label " + OptionLabel("pid") + "=host"
	case o.IPC == "host":
		return "the label " + OptionLabel("ipc") + "=host"
	case hostNetwork:
		return "the network host"
	}
	return ""
}
