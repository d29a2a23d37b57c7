package recovery

import (
	"os"
	"sync"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// WatchReadable returns a function that describes the backups in a data root that the key beside them opens, or returns
// nil. It opens them again only after the directory has changed.
func WatchReadable(dataRoot string) func() *skepv1.ReadableBackups {
	var (
		mu       sync.Mutex
		modified time.Time
		found    *skepv1.ReadableBackups
	)
	store := DefaultStore(dataRoot)
	return func() *skepv1.ReadableBackups {
		info, err := os.Stat(store.Dir)
		if err != nil {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		if !info.ModTime().Equal(modified) {
			modified, found = info.ModTime(), nil
			if files, isLocked := store.Readable(); len(files) > 0 {
				found = &skepv1.ReadableBackups{Directory: store.Dir, Files: files, Locked: isLocked}
			}
		}
		return found
	}
}
