// Package forwarder sends the logs of containers to log servers: the log drivers syslog, journald, fluentd
// and gelf, and log plugins.
//
// The shim writes every log to files on the node, as for json-file. A Forwarder reads these files in the
// daemon, sends each line and records its position. So a slow or unreachable server blocks no container, no
// line is lost while the files still have it, and the shim knows nothing of log servers. A Forwarder may be
// used from any goroutine; it runs one goroutine for each container that uses such a driver, and no others.
//
// Parts: options.go defines the drivers and their options; forwarder.go follows the files;
// sender.go retries, also for the audit log; stream.go is a connection; syslog.go, journald.go, fluentd.go, gelf.go
// and plugin.go implement the protocols.
package forwarder
