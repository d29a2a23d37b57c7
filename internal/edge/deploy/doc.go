// Package deploy is the client's part of a deployment: it builds and resolves the images of a compose stack, asks for the
// plan and for consent, creates the networks, secrets and volumes, submits the services to the leader, and follows the
// result. It changes no service, and leaves the verdict to the leader. The CLI and the web UI both use it.
//
// For commands that change a single service, it also waits for rollouts, which core/release/verdict judges.
//
// It acts only through the Docker Engine API and the Skep API, with the permissions of the clients that it is given. A
// Deployment owns the state of one run and is not safe for concurrent use. Parsing compose files is left to
// edge/compose, and presentation to the caller.
package deploy
