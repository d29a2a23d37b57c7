package lifecycle

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/internal/core/reason"
)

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

var outOfMemory = regexp.MustCompile(`out of memory (\(limit|on the node \(the task) [^()]+\)`)

// OutOfMemoryIn returns the text of OutOfMemory that an error contains before any output of a container, or "". It has
// no reason code: earlier nodes report only the text, and rollouts, deployments and events store only that.
func OutOfMemoryIn(err string) string { return outOfMemory.FindString(reason.WithoutOutput(err, "")) }

// NodeRanOutOfMemory reports whether an error is that of a kill because a node ran out of memory. Any task of the node
// may have caused that.
func NodeRanOutOfMemory(err string) bool { return strings.HasPrefix(OutOfMemoryIn(err), nodeShortage) }
