package agent

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	units "github.com/docker/go-units"
	"github.com/moby/moby/api/types/registry"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/core/lifecycle"
	"github.com/skep-dev/skep/worker/runtime"
)

// How often a task says how far the download of its image is. Each time costs the managers a write.
const (
	firstProgress = 5 * time.Second
	nextProgress  = 15 * time.Second
)

// telling is an engine whose downloads tell how far they are.
type telling struct {
	Puller

	tell func(text string)
	now  func() time.Time
}

// Pull implements Puller.
func (e telling) Pull(ctx context.Context, ref, platform string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	count := e.counter(ctx, "")
	return e.Puller.Pull(ctx, ref, platform, auth, func(p runtime.Progress) {
		if progress != nil {
			progress(p)
		}
		count(p)
	})
}

// counter returns a function that adds up the progress of one transfer and reports it from time to time, behind a
// prefix. Any goroutine may call it.
func (e telling) counter(ctx context.Context, prefix string) func(runtime.Progress) {
	var mu sync.Mutex
	parts, next := map[string]runtime.Progress{}, e.now().Add(firstProgress)
	return func(p runtime.Progress) {
		mu.Lock()
		defer mu.Unlock()
		if p.Total == 0 { // a layer that is complete, or a line about the whole
			p.Current, p.Total = parts[p.ID].Total, parts[p.ID].Total
		}
		parts[p.ID] = p
		if now := e.now(); now.After(next) && ctx.Err() == nil {
			next = now.Add(nextProgress)
			e.tell(prefix + downloaded(parts))
		}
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

// downloaded says how much there is of an image whose layers have begun to come.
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

// tellProgress has the task say how far its preparation is.
func (m *managed) tellProgress(text string) {
	now := m.status()
	s := proto.CloneOf(now) // with its time: it is preparing since then
	s.Message = lifecycle.Message(now.GetState()) + ": " + text
	m.record(s)
}
