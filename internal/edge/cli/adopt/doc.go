// Package adopt moves running Compose projects from Docker Engine to a Skep node on the same host, and back.
//
// [New] compares the containers with their compose files and returns a plan. [Adoption.Prepare] copies the images and the
// bulk of the data while the containers run, and [Adoption.Switch] stops them, copies the rest and deploys the files.
// [NewReturn] plans the rollback. All progress is read from the two engines and the stack's record, so an interrupted
// run continues when it is repeated. Nothing of Docker's is deleted, and no file of the user is edited.
//
// The caller owns the clients. Nothing in this package is safe for concurrent use.
package adopt
