// Package logs decides which lines of task logs a client receives, and in what order.
//
// A Finder matches lines against a pattern, a Filter adds context lines around matches, a Tail locates the
// start of the last matches, and an Order merges several sources by timestamp. None is safe for concurrent
// use. Package worker/agent reads the logs, and platform/logflow transports their lines.
package logs
