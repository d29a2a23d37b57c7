// Package logarchive keeps the logs of removed tasks on their node, limited by age and size.
//
// The archive is a directory with one subdirectory for each service, and in that one for each task. It has no index:
// the names and the modification times of the files say everything. See docs/format/files.md.
package logarchive
