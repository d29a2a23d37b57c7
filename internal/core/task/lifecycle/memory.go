package lifecycle

import "fmt"

const nodeShortage = "out of memory on the node"

// OutOfMemory describes a kill by the kernel under a memory limit in bytes, zero for none. ofNode is set if the node
// ran out of memory before the task reached its limit.
func OutOfMemory(limit int64, ofNode bool) string {
	mebibytes := float64(limit) / (1 << 20)
	switch {
	case limit <= 0:
		return nodeShortage + " (the task has no memory limit)"
	case ofNode:
		return fmt.Sprintf("%s (the task was within its limit of %.6g MiB)", nodeShortage, mebibytes)
	}
	return fmt.Sprintf("out of memory (limit %.6g MiB)", mebibytes)
}
