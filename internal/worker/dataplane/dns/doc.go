// Package dns sends DNS records to the keeper (worker/keeper), registers sandboxes with it, and reads the host's
// resolver settings. The keeper answers the queries and outlives this process.
//
//   - dns: converts updates of networks, services and tasks to records, and opens the resolvers of sandboxes
//   - resolv: the host's resolv.conf
//
// The package has no state of its own; the data plane calls it under its own lock.
package dns
