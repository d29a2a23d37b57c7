// Package signatures decides which images may run, based on their signatures. An administrator configures which
// images must be signed, and by which keys; cosign creates the signatures. A manager fetches them from the
// image's registry and stores them in the swarm, so verification needs no registry or network. The leader
// verifies them within the write, the scheduler before it places a task, and the node before it runs the task.
//
// The functions read an immutable snapshot or write within a transaction, and keep no state. Package
// worker/runtime/containerd/images fetches the signatures.
package signatures
