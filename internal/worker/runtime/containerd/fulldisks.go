package containerd

import (
	"cmp"

	"github.com/moby/moby/api/types/mount"
)

// FullDisks describes the writable volumes of a running container that are on nearly full file systems of their own.
func (e *Engine) FullDisks(containerID string) []string {
	c, err := e.find(containerID)
	if err != nil {
		return nil
	}
	var list []string
	for _, m := range e.view(c).Mounts {
		if !m.RW || m.Type != mount.TypeVolume && m.Cluster == "" {
			continue
		}
		if shortage := e.disks.Shortage(m.Source, e.cfg.Root); shortage != "" {
			list = append(list, shortage+" on the disk of volume "+cmp.Or(m.Cluster, m.Name))
		}
	}
	return list
}
