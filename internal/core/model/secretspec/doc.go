// Package secretspec has the limits of secrets and configs, and the labels that record their versions.
// It has no state, and leaves decisions to the packages that import it.
package secretspec
