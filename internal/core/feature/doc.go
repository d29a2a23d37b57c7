// Package feature tells the releases of Skep apart: the level of a swarm's state, and which nodes are recent enough for
// it. It has no state. core/migrate raises the level, and control/upgrade decides when.
package feature
