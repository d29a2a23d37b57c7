// Package teams tests that nothing an operator of one team does is visible to another. It plays each random sequence
// twice, with and without the first team, against the real controllers and simulated nodes.
//
// The package has only tests. `make sim-teams` runs many more sequences than `make test`.
package teams
