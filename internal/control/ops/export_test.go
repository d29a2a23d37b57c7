package ops

// UserRPCs returns the methods that userRPCs decides about.
func UserRPCs() map[string]userRPC { return newUserRPCs() }
