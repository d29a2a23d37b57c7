// Package ui serves the web UI, which shows a swarm's problems and their causes, and offers actions such as rollback.
//
// A page consists of HTML blocks rendered from the manager's replica of the state, so pages work without a
// leader. While a page is open, one event stream sends the blocks that changed: always the latest state,
// never a backlog. Templates render all text; the single script replaces blocks and preserves the elements
// that the user expanded. Pages are readable without it.
package ui
