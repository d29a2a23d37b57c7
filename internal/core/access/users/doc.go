// Package users implements access control for the users of a swarm: their roles, and the stacks in their scope. It
// also reads and writes the user records.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. Certificate expiry is
// checked by the manager that receives the request, which has a clock.
package users
