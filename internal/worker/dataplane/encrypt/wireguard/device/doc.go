// Package device runs and programs WireGuard devices: the kernel's where it has them,
// else one in a process of its own that outlives the daemon. A device lives in the network
// namespace of one encrypted network; its UDP socket is in the host's.
//
// Kernel and Process read from and write to the running device, so nothing here caches its configuration; the caller
// reconciles it. Methods may be called from any goroutine, one at a time for each device. The caller decides which
// peers and addresses exist.
package device
