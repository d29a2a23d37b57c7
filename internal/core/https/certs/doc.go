// Package certs decides which certificates the HTTPS router needs, and what to do next to obtain and renew them.
//
// A host gets its certificate from a secret, from the swarm's local authority, or by ACME. For the last two, all state
// is in one record per host: [View.Next] derives the next step from it, and the other methods of [View] apply the result
// of a step. Times in the record are by the clock of the authority that issues the certificate.
//
// The package keeps no state and does no I/O; control/certificates runs the steps on the leader.
package certs
