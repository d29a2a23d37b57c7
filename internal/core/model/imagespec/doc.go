// Package imagespec reads which images and plugins a spec needs, and which nodes can provide them.
// It has no state, and leaves decisions to the packages that import it.
package imagespec
