// Package model holds the definitions that all layers share: error kinds, object identity, the task state table,
// changes and plans. The stored records themselves are the generated messages of package api, and are immutable once
// stored.
//
// The labels of each subject, and the functions that read them, are in its subpackages.
//
// The package has no state and never blocks; it is safe for concurrent use.
package model
