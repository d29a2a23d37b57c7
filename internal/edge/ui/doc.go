// Package ui serves the web UI, which shows a swarm's health and objects, and offers actions such as rollback.
//
// A page is a function from a view (one user's part of the manager's replica of the state) to sections, which it
// builds from the components of components.go. So pages work without a leader. What only nodes or the leader know is
// fetched in the background (remote.go). While a page is open, one event stream sends the blocks that changed: always
// the latest state, never a backlog. Templates render all text; the single script replaces blocks and preserves the
// elements that the user expanded. Pages are readable without it. Logs are not blocks: their own scripts fetch them.
//
// What is healthy, and what caused a problem, is decided by core/status/health alone.
package ui
