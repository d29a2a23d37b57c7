// Package standby decides which volumes have a standby copy, when one is stale, and when one may be deleted.
//
// The package has no state. Its functions read a snapshot or write to a transaction. Package transfers stores the records
// and decides failovers, and control/volumemover runs the rounds. docs/decisions/standby.md gives the reasons.
package standby
