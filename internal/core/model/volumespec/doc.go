// Package volumespec reads what specs and labels say about volumes: the kinds of mounts, and how their data is kept.
// It has no state, and leaves decisions to the packages that import it.
package volumespec
