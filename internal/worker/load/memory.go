package load

// Memory returns the bytes of memory that a running task uses, and those that the host can provide without swapping. ok is
// false if the task does not run here, or if either is unknown.
func (k *Keeper) Memory(taskID string) (used, free int64, ok bool) {
	r := newReader(k.reader.root) // k.reader belongs to Run
	for _, c := range k.running() {
		if c.TaskID == taskID && taskID != "" {
			used, free = r.container(c).memory, field(r.read("/proc/meminfo"), "MemAvailable:")
			return used, free << 10, used >= 0 && free >= 0
		}
	}
	return 0, 0, false
}
