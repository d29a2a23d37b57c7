package images

import (
	"context"
	"sync"

	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// pullKey identifies the requests that one pull can serve. Different credentials may get a different result.
type pullKey struct {
	name, platform string
	auth           registry.AuthConfig
	via            bool // layers may come from other nodes
}

// pulls are those under way. mu guards all.
type pulls struct {
	mu  sync.Mutex
	all map[pullKey]*sharedPull
}

func newPulls() *pulls { return &pulls{all: map[pullKey]*sharedPull{}} }

// sharedPull is a pull with several waiters. Each reads the progress at its own pace, so a stalled client does not
// block the others.
type sharedPull struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when err is set
	err    error
	users  int // guarded by pulls.mu

	mu      sync.Mutex
	lines   []numbered
	count   int
	changed chan struct{} // closed and replaced with each line
}

// numbered is a progress line with its sequence number. A line that only updates a counter replaces the previous one.
type numbered struct {
	runtime.Progress
	number int
}

// join returns when do has finished for this key or ctx is done. do runs once for all callers with the same key and
// is cancelled when none is left; the last caller to leave waits for it.
func (p *pulls) join(
	ctx context.Context, key pullKey, progress func(runtime.Progress), do func(context.Context, func(runtime.Progress)) error,
) error {
	p.mu.Lock()
	f := p.all[key]
	if f == nil {
		work, cancel := context.WithCancel(context.WithoutCancel(ctx)) // it may outlive the first caller
		f = &sharedPull{cancel: cancel, done: make(chan struct{}), changed: make(chan struct{})}
		p.all[key] = f
		go func() {
			defer close(f.done)
			f.err = do(work, f.emit)
			cancel()
			p.forget(key, f)
		}()
	}
	f.users++
	p.mu.Unlock()
	if f.follow(ctx, progress) {
		return f.err
	}
	p.mu.Lock()
	f.users--
	last := f.users == 0
	if last && p.all[key] == f {
		delete(p.all, key) // new callers must not join a cancelled pull
	}
	p.mu.Unlock()
	if last {
		f.cancel()
		<-f.done
	}
	return ctx.Err()
}

func (p *pulls) forget(key pullKey, f *sharedPull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.all[key] == f {
		delete(p.all, key)
	}
}

// emit appends a progress line.
func (f *sharedPull) emit(line runtime.Progress) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.count++
	close(f.changed)
	f.changed = make(chan struct{})
	for i, l := range f.lines {
		if line.ID != "" && l.ID == line.ID && l.Status == line.Status {
			f.lines[i] = numbered{line, f.count}
			return
		}
	}
	f.lines = append(f.lines, numbered{line, f.count})
}

// since returns the lines after a number, the number of the last one, and what is closed when there are more.
func (f *sharedPull) since(number int) ([]runtime.Progress, int, <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var news []runtime.Progress
	for _, l := range f.lines {
		if l.number > number {
			news = append(news, l.Progress)
		}
	}
	return news, f.count, f.changed
}

// follow reports progress until the pull has ended, or returns false when ctx has.
func (f *sharedPull) follow(ctx context.Context, progress func(runtime.Progress)) bool {
	ended, seen := false, 0
	for {
		news, last, changed := f.since(seen)
		seen = last
		for _, line := range news {
			if progress != nil {
				progress(line)
			}
		}
		if ended {
			return true
		}
		select {
		case <-f.done:
			ended = true // loop once more for the final lines
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}
