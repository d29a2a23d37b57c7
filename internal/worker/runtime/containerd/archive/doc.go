// Package archive copies files out of containers and into them, as tar archives, and lists
// what a container has changed. It starts no processes and is stateless: an FS locates the files
// of one container for the duration of one call.
//
// The container may modify its files concurrently. The kernel resolves every path within the
// container's root, so no symbolic link can escape it.
//
// Parts: fs.go finds a path in a container; mount.go mounts the root file system of one
// that does not run; pack.go and unpack.go turn files into an archive and back; layers.go reads
// the directories that a root file system consists of.
package archive
