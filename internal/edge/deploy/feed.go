package deploy

import (
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/client"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// feed supplies the progress of the services in a wait. It polls first, and then reads a stream. Whenever that ends it
// polls again, which reports the cause for each service.
type feed struct {
	skep *skepclient.Client
	// canStream is unset once a stream has failed for good, or was slow.
	canStream bool
	// deadline is that of followWithin; zero for none.
	deadline time.Time

	// polled is the start of the last poll, and succeeded is set if that found all rollouts.
	polled    time.Time
	succeeded bool
	// version is that of the services from before the last poll; "" until the second.
	version string
	stream  *rolloutStream
}

func feedOf(d *client.Client) *feed {
	return &feed{skep: skepclient.New(d), canStream: true}
}

// reading is the progress of one service, or why it is unknown.
type reading struct {
	progress *skepv1.RolloutProgress
	err      error
}

// next waits until a service has changed, but at most for pollInterval, since outcomes also depend on nodes and on time.
// It returns a reading for each watch, or none if ctx has ended meanwhile. slow is set if a response took slowPoll.
func (f *feed) next(ctx context.Context, watches []*watch) (readings []reading, slow bool) {
	if f.canStream && f.succeeded {
		began := time.Now()
		readings = f.receive(ctx, watches)
		slow = time.Since(began) >= slowPoll
		if slow { // only polls can tell an outage from many services on a distant leader
			f.close()
			f.canStream = false
		} else if readings != nil {
			return readings, slow
		}
	}
	if !f.polled.IsZero() {
		if f.awaitChange(ctx, watches); ctx.Err() != nil {
			return nil, slow
		}
	}
	readings, longest := f.poll(ctx, watches)
	return readings, slow || longest >= slowPoll
}

// poll reads each service with a request of its own.
func (f *feed) poll(ctx context.Context, watches []*watch) (readings []reading, longest time.Duration) {
	f.polled, f.succeeded = time.Now(), true
	for _, w := range watches {
		began := time.Now()
		r := w.read(ctx, f.skep)
		readings = append(readings, r)
		f.succeeded, longest = f.succeeded && r.err == nil, max(longest, time.Since(began))
	}
	return readings, longest
}

// awaitChange returns when the next poll is due, or ctx has ended.
func (f *feed) awaitChange(ctx context.Context, watches []*watch) {
	var ids []string
	for _, w := range watches {
		ids = append(ids, w.request.GetServiceId())
	}
	next := f.polled.Add(minPollInterval)
	if resp, err := f.skep.AwaitServices(ctx, ids, f.version, pollInterval); err == nil {
		f.version = resp.Version
	} else { // the poll reports the fault
		next = time.Now().Add(pollInterval)
	}
	_ = backoff.Sleep(ctx, time.Until(next)) // the caller checks ctx
}

// rolloutStream is an open call of WatchRollouts.
type rolloutStream struct {
	requests []*skepv1.GetRolloutRequest
	next     func() (*skepv1.RolloutChanges, error, bool)
	stop     func()
	// latest has the progress for each request, by its index.
	latest map[uint32]*skepv1.RolloutProgress
}

// receive returns the readings after the next message of the stream, or nil if that has ended.
func (f *feed) receive(ctx context.Context, watches []*watch) (readings []reading) {
	isFor := func(req *skepv1.GetRolloutRequest, w *watch) bool { return proto.Equal(req, w.request) }
	if f.stream == nil || !slices.EqualFunc(f.stream.requests, watches, isFor) {
		f.close()
		f.stream = &rolloutStream{latest: map[uint32]*skepv1.RolloutProgress{}}
		for _, w := range watches {
			f.stream.requests = append(f.stream.requests, proto.CloneOf(w.request))
		}
		f.stream.next, f.stream.stop = iter.Pull2(untilSilent(ctx, func(ctx context.Context) iter.Seq2[*skepv1.RolloutChanges, error] {
			return f.skep.WatchRollouts(ctx, f.stream.requests)
		}))
	}
	changes, err, ok := f.stream.next()
	if maps.Copy(f.stream.latest, changes.GetChanged()); err != nil || !ok || len(f.stream.latest) != len(watches) {
		f.close()
		f.canStream = err == nil || Transient(err)
		return nil
	}
	for i := range watches {
		readings = append(readings, reading{progress: f.stream.latest[uint32(i)]})
	}
	return readings
}

func (f *feed) close() {
	if f.stream != nil {
		f.stream.stop()
		f.stream = nil
	}
}

// maxSilence is how long a stream may take for a message. A client's session counts as stalled before that, so the
// next request gets a new connection.
const maxSilence = 10 * time.Second

// untilSilent yields the messages of a stream, and cancels it after maxSilence without one.
func untilSilent[T any](ctx context.Context, open func(context.Context) iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		silence := time.AfterFunc(maxSilence, cancel)
		defer silence.Stop()
		for message, err := range open(ctx) {
			if silence.Reset(maxSilence); !yield(message, err) {
				return
			}
		}
	}
}
