// Package containeropt reads the container options that Docker's service spec lacks, from the labels that carry them:
// devices, hooks, probes, security options and more. It also says which of them need an admin's consent, and applies a
// swarm's hardening defaults. It has no state.
package containeropt
