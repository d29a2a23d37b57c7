// Package deploy deploys a compose stack to a swarm, and waits for services to converge. The CLI and the web UI both
// use it.
//
// It acts only through the Docker Engine API and the Skep API, with the permissions of the clients that it is given. A
// Deployment owns the state of one run and is not safe for concurrent use. Parsing compose files is left to
// edge/compose, the definition of a service's progress to core/health, the outcome of a wait to core/verdict, and
// presentation to the caller.
package deploy
