// Package pki creates and validates the swarm's certificates, join tokens and key files, and
// decides when a certificate is due for renewal. The formats follow SwarmKit
// (docs/format/identity.md).
//
// The package has no state; randomness and time are arguments. Package platform/keystore stores
// keys, control/ca serves certificates, and platform/wire handles TLS.
package pki
