package labels

import (
	"fmt"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/hostpath"
)

func checkHostDirs(key, value, _ string) error {
	for _, dir := range volumespec.HostDirs(map[string]string{key: value}) {
		if !hostpath.Listable(dir) {
			return fmt.Errorf("label %s: %q must be a clean absolute path outside the system's directories, and not be named like a file", key, dir)
		}
	}
	return nil
}
