// Package routes decides what the HTTPS router serves. It parses the labels skep.https and skep.https.*, decides which
// stack may use a host name, which nodes route, and at which addresses and ports they reach tasks.
//
// The package reads immutable snapshots and keeps no state. Package core/https/certs decides about certificates,
// core/https/routemap builds the routers' configuration, and worker/router serves it.
package routes
