// Package userns provides user namespaces for containers: the ranges of host IDs that they map to (Pool), the namespaces
// themselves, and idmapped mounts (Stage), through which files keep the owners that they have on disk.
//
// The package has no persistent state. The runtime records each container's Mapping, and a namespace lives as long as a
// process or the network namespace that it owns. A Pool is safe for concurrent use; a Stage is not.
package userns
