// Package volumespec reads what specs and labels say about volumes: the kinds of mounts, and how their data is kept.
package volumespec
