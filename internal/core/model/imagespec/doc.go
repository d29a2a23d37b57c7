// Package imagespec reads which images and plugins a spec needs, and which nodes can provide them.
package imagespec
