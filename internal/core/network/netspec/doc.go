// Package netspec reads the options and labels of networks, and what nodes and services say about them: encryption,
// policies, addresses and the routing mesh. It has no state.
package netspec
