// Package specdiff compares service specs. It brings them into a normal form, in which specs with the same effect are
// equal, and describes their differences for users. It has no state.
package specdiff
