// Package swarmpolicy is the one model of a swarm's policy: teams, users, admission rules, limits, defaults, signature
// rules, closed networks and egress rules. The policy file and all commands that change one of these read the model,
// edit it, and write it back.
//
// The model is a list of entries in each section, and is stored in several records.
// The package reads immutable snapshots or writes within a transaction, and keeps no state.
package swarmpolicy
