// Package feature defines the feature levels of a swarm: which kinds, fields and labels each level adds, so that no
// manager stores what another one cannot read. It has no state.
package feature
