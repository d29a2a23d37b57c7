// Package remedy finds the ways to end a storage problem. An [Advisor] proposes sequences of steps, tries each on a copy
// of the state with the checks of the real commands, and returns only one that is accepted and ends the problem. So advice
// cannot contradict a command. A rare state for which no sequence works gets no remedy.
//
// The package is pure. Package health decides which remedies a problem lists.
package remedy
