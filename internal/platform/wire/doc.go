// Package wire is the transport between nodes: gRPC over mutual TLS with the swarm's own root CA. It authorizes every
// call by the rule in its .proto file, preserves the caller's identity when a manager forwards a call, and preserves
// error kinds across RPCs.
//
// Everything is safe for concurrent use, and Credentials may be replaced while connections use them. Certificates
// are issued by control/ca and requested by platform/enroll.
package wire
