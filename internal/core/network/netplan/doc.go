// Package netplan computes the kernel state that one node needs for the swarm's networks:
// forwarding entries for remote endpoints, backends of service VIPs and published ports,
// and the updates for DNS.
//
// A State accumulates the updates that the node receives. Merge returns a Plan: the ordered,
// idempotent operations that turn the old state into the new one. Diff compares desired and
// observed state. The caller owns a State and synchronizes access to it. Nothing here blocks;
// worker/dataplane performs all side effects.
package netplan
