// Package secretspec has the limits of secrets and configs, and the labels that record their versions.
package secretspec
