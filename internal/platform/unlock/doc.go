// Package unlock fetches a locked manager's unlock key from an external provider: a command, or a service on a Unix
// socket, that may keep the key in a KMS, a TPM or elsewhere. It has no state and is safe for concurrent use.
// Authorization and the use of the key are handled elsewhere.
package unlock
