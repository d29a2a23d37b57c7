// Package certificates obtains and renews the certificates of the HTTPS router. It runs on the leader, and carries out
// the steps that core/https/certs decides: it talks to the ACME authority, to DNS servers and to the job for DNS-01.
//
// Each host has its own goroutine, so a slow one delays no other. One more keeps the account registered and follows the
// authority's clock; it exists only while a host needs ACME. All progress is in the replicated state before it is used,
// so a new leader continues where the previous one stopped. While HTTPS is disabled, no timer runs.
package certificates
