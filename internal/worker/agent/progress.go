package agent

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	units "github.com/docker/go-units"
	"github.com/moby/moby/api/types/registry"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Intervals between a task's reports of image pull progress. Each report costs the managers a write.
const (
	firstProgress = 5 * time.Second
	nextProgress  = 15 * time.Second
)

// progressPuller is a Puller that reports the progress of its pulls.
type progressPuller struct {
	Puller

	tell func(text string)
	now  func() time.Time
}

// Pull implements Puller.
func (e progressPuller) Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	count := e.counter(ctx, "")
	return e.Puller.Pull(ctx, ref, platform, auth, func(p runtime.Progress) {
		if progress != nil {
			progress(p)
		}
		count(p)
	})
}

// counter returns a function that sums the progress of one transfer and reports it periodically, with a prefix. The
// function is safe for concurrent use.
func (e progressPuller) counter(ctx context.Context, prefix string) func(runtime.Progress) {
	var mu sync.Mutex
	parts, next := map[string]runtime.Progress{}, e.now().Add(firstProgress)
	return func(p runtime.Progress) {
		mu.Lock()
		defer mu.Unlock()
		if p.Total == 0 { // a completed layer, or a status line for the whole image
			p.Current, p.Total = parts[p.ID].Total, parts[p.ID].Total
		}
		parts[p.ID] = p
		if now := e.now(); now.After(next) && ctx.Err() == nil {
			next = now.Add(nextProgress)
			e.tell(prefix + downloaded(parts))
		}
	}
}

// counting makes a source report the progress of its layers. progress may be nil.
func counting(via runtime.LayerSource, progress func(runtime.Progress)) runtime.LayerSource {
	if progress == nil {
		return via
	}
	return func(ctx context.Context, layer ocispec.Descriptor, offset int64, origin runtime.LayerOrigin) (io.ReadCloser, error) {
		r, err := via(ctx, layer, offset, origin)
		if err != nil {
			return nil, err
		}
		return &countingFile{r, runtime.Progress{ID: layer.Digest.String(), Current: offset, Total: layer.Size}, progress}, nil
	}
}

// countingFile reports how much of a file from another node has arrived.
type countingFile struct {
	io.ReadCloser

	at       runtime.Progress
	progress func(runtime.Progress)
}

func (f *countingFile) Read(p []byte) (int, error) {
	n, err := f.ReadCloser.Read(p)
	f.at.Current += int64(n)
	f.progress(f.at)
	return n, err
}

// downloaded formats the progress of the layers whose download has started.
func downloaded(parts map[string]runtime.Progress) string {
	var have, all int64
	for _, p := range parts {
		have, all = have+p.Current, all+p.Total
	}
	if all == 0 {
		return "waiting for the registry"
	}
	return fmt.Sprintf("%s of %s of the image are here", units.HumanSize(float64(have)), units.HumanSize(float64(all)))
}

// reportProgress adds a progress message to the task's status.
func (m *managed) reportProgress(text string) {
	now := m.status()
	s := proto.CloneOf(now) // keep the timestamp: the state has not changed
	s.Message = lifecycle.Message(now.GetState()) + ": " + text
	m.record(s)
}
