// Package netpolicy defines the network policy language: which sources may reach a service in closed
// networks, and which external destinations its tasks may reach (egress).
//
// It parses and evaluates the labels skep.reach and skep.outward. It keeps no state, and its values
// are immutable. Package core/network/netmap decides which nodes need a policy, control/ops stores policies,
// and core/network/netplan turns them into kernel state.
package netpolicy
