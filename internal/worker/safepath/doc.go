// Package safepath gives the daemon access to files that a container can change at any time. A container can replace a
// directory with a symbolic link, or a file with a device, between any two system calls. So nothing here looks up a path
// twice: a file is opened with O_PATH, examined, and then used through that descriptor.
package safepath
