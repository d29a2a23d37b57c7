// Package routes decides what the HTTPS router serves. It parses the labels skep.https and skep.https.*, decides which
// stack may use a host name and which nodes route, and derives the routers' configuration from the swarm's state.
//
// The package reads immutable snapshots. Only a Table has state, and it has a single owner. Package core/certs decides
// about certificates, control/dispatcher delivers the configuration, and worker/router serves it.
package routes
