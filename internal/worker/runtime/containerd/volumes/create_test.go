package volumes

import (
	"fmt"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/volume"
)

// The tasks of a stack create their common volume at the same time.
func TestConcurrentCreatorsFindDirectory(t *testing.T) {
	n := newNode(t)
	for i := 0; i < 300 && !t.Failed(); i++ {
		var creators sync.WaitGroup
		for range 4 {
			creators.Go(func() {
				v, err := n.CreateVolume(t.Context(), volume.CreateRequest{Name: fmt.Sprint("volume", i)})
				if err == nil {
					err = n.checkData(v.Name)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		creators.Wait()
	}
}
