package agent

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// fakeRegistry is a registry with one image, of which the node may have an older version.
type fakeRegistry struct {
	local          bool
	answer, serves time.Duration // time until the registry responds, and until the download is complete
	err            error         // of the download
	pulls          int
	user           string       // the only one who may pull, if it is set
	copied         *atomic.Bool // copies from another node while tasks wait for it; may be nil
}

func (s *fakeRegistry) InspectImage(context.Context, string) (*image.InspectResponse, error) {
	if s.local || s.copied != nil && s.copied.Load() {
		return &image.InspectResponse{}, nil
	}
	return nil, model.Errorf(model.NotFound, "No such image")
}

func (s *fakeRegistry) Pull(ctx context.Context, _, _ string, auth *registry.AuthConfig, progress func(runtime.Progress)) error {
	s.pulls++
	if s.user != "" && auth.Username != s.user {
		return model.Errorf(model.Denied, "the token of %s has expired", auth.Username)
	}
	for i, wait := range []time.Duration{s.answer, s.serves} {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
		if i == 0 && progress != nil {
			progress(runtime.Progress{Status: "Pulling from shop"})
		}
	}
	return s.err
}

func (s *fakeRegistry) pull(t *testing.T, p *pulls) error {
	t.Helper()
	return p.pull(t.Context(), "", s, &api.ContainerSpec{Image: "shop:latest"}, nil, slog.New(slog.DiscardHandler))
}

func TestExpiredCredentialsFallBack(t *testing.T) {
	encode := func(text string) string { return base64.URLEncoding.EncodeToString([]byte(text)) }
	spec := &api.ContainerSpec{Image: "shop:latest", PullOptions: &api.ContainerSpec_PullOptions{
		RegistryAuth: encode(`{"username":"own","skepFallback":"` + encode(`{"username":"swarm"}`) + `"}`),
	}}
	for user, pulls := range map[string]int{"own": 1, "swarm": 2, "other": 2} {
		s := &fakeRegistry{user: user}
		if err := newPulls().pull(t.Context(), "", s, spec, nil, slog.New(slog.DiscardHandler)); (err != nil) != (user == "other") || s.pulls != pulls {
			t.Errorf("%s may pull: %d attempts, %v", user, s.pulls, err)
		}
	}
}

// An update by tag must not keep the old image and report success when the download takes longer than 15 s.
func TestRefreshOfATag(t *testing.T) {
	for name, test := range map[string]struct {
		source fakeRegistry
		took   time.Duration
		err    string
	}{
		"the download takes its time": {fakeRegistry{answer: time.Second, serves: time.Hour}, time.Hour + time.Second, ""},
		"the download fails": {
			fakeRegistry{serves: time.Minute, err: errors.New("connection reset")}, time.Minute, "cannot pull: shop:latest: connection reset",
		},
		"the registry does not answer":   {fakeRegistry{answer: time.Hour}, offlinePull, ""},
		"the registry cannot be reached": {fakeRegistry{answer: time.Hour, err: model.Errorf(model.Unavailable, "no route")}, offlinePull, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test.source.local = true
				begin := time.Now()
				err := test.source.pull(t, newPulls())
				if took := time.Since(begin); took != test.took || test.err == "" && err != nil ||
					test.err != "" && (err == nil || err.Error() != test.err) {
					t.Errorf("%v after %v", err, took)
				}
			})
		})
	}
}

// The tasks of a slot replace each other every few seconds and request the same image each time.
func TestMissingImageBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := &fakeRegistry{err: model.Errorf(model.NotFound, "manifest unknown")}, newPulls()
		for range 120 { // ten minutes
			err := s.pull(t, p)
			if err == nil || !strings.HasPrefix(err.Error(), "No such image: shop:latest: ") {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		if s.pulls < 8 || s.pulls > 16 {
			t.Errorf("asked %d times", s.pulls)
		}
		s.err = nil
		time.Sleep(time.Minute)
		if err := s.pull(t, p); err != nil {
			t.Error(err)
		}
	})
}

// A task waits for a rate-limited registry instead of failing.
func TestLimitedPullIsTemporary(t *testing.T) {
	s := &fakeRegistry{err: model.Wrap(model.Exhausted, &runtime.LimitedError{Registry: "shop", After: time.Minute}, "toomanyrequests")}
	err := s.pull(t, newPulls())
	if !temporary(err) || wanted(err) != time.Minute || !strings.HasPrefix(err.Error(), "registry limits pulls: shop:latest") {
		t.Errorf("%v, wait %v", err, wanted(err))
	}
}

// Tasks whose image is present start while other images are being pulled.
func TestPullsDoNotBlockOtherTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPulls()
		for range 2 * maxConcurrentPulls {
			go func() { _ = (&fakeRegistry{serves: time.Hour}).pull(t, p) }()
		}
		time.Sleep(time.Minute)
		begin := time.Now()
		spec := &api.ContainerSpec{Image: "shop@sha256:" + strings.Repeat("0", 64)}
		if err := p.pull(t.Context(), "", &fakeRegistry{local: true}, spec, nil, slog.New(slog.DiscardHandler)); err != nil || time.Since(begin) > 0 {
			t.Errorf("%v after %v", err, time.Since(begin))
		}
		spec = &api.ContainerSpec{Image: "blog:1"}
		if err := p.pull(t.Context(), "blog", new(fakeRegistry), spec, nil, slog.New(slog.DiscardHandler)); err != nil || time.Since(begin) > 0 {
			t.Errorf("another stack: %v after %v", err, time.Since(begin))
		}
		time.Sleep(3 * time.Hour)
	})
}

// swarmOf is the swarm's response: whether another node has the image, and whether the swarm stores it.
type swarmOf struct {
	kept, has bool
	asked     int
}

func (s *swarmOf) take(_ context.Context, _ string, onlyKept bool, _ func(runtime.Progress)) error {
	s.asked++
	switch {
	case onlyKept && !s.kept:
		return model.Errorf(model.NotFound, "the swarm does not keep the image")
	case s.has:
		return nil
	case s.kept:
		return model.Errorf(model.Unavailable, "no node that is up has it")
	default:
		return model.Errorf(model.NotFound, "no other node has it")
	}
}

// A pinned image comes from any available source, and no task waits for a registry that it does not need.
func TestPinnedImageSource(t *testing.T) {
	dead := model.Errorf(model.Unavailable, "no route")
	for name, test := range map[string]struct {
		source fakeRegistry
		swarm  swarmOf
		took   time.Duration
		pulls  int
		err    string
	}{
		"kept by the swarm": {fakeRegistry{answer: time.Hour}, swarmOf{kept: true, has: true}, 0, 0, ""},
		"in a registry": {
			fakeRegistry{answer: time.Second, serves: time.Hour}, swarmOf{has: true}, time.Hour + time.Second, 1, "",
		},
		"the registry fails, a node has it":       {fakeRegistry{err: dead}, swarmOf{has: true}, 0, 1, ""},
		"the registry is silent, a node has it":   {fakeRegistry{answer: time.Hour}, swarmOf{has: true}, offlinePull, 1, ""},
		"the registry is slow, no node has it":    {fakeRegistry{answer: time.Minute}, swarmOf{}, offlinePull + time.Minute, 2, ""},
		"the registry fails, no node has it":      {fakeRegistry{err: dead}, swarmOf{}, 0, 1, "registry unreachable: shop@sha256:"},
		"kept on nodes that are down":             {fakeRegistry{err: dead}, swarmOf{kept: true}, 0, 1, "no node that is up has it"},
		"kept on nodes that are down, and pushed": {fakeRegistry{}, swarmOf{kept: true}, 0, 1, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, begin := newPulls(), time.Now()
				p.swarm = test.swarm.take
				spec := &api.ContainerSpec{Image: "shop@sha256:" + strings.Repeat("0", 64)}
				err := p.pull(t.Context(), "", &test.source, spec, nil, slog.New(slog.DiscardHandler))
				if took := time.Since(begin); took != test.took || test.source.pulls != test.pulls ||
					test.err == "" && err != nil || test.err != "" && (err == nil || !strings.Contains(err.Error(), test.err)) {
					t.Errorf("%v after %v and %d pulls", err, took, test.source.pulls)
				}
			})
		})
	}
}

// An image is copied once, however many tasks wait for it.
func TestOneCopyForAllTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p, copies := &fakeRegistry{copied: new(atomic.Bool)}, newPulls(), 0
		p.swarm = func(context.Context, string, bool, func(runtime.Progress)) error {
			copies++
			time.Sleep(time.Minute)
			s.copied.Store(true)
			return nil
		}
		spec := &api.ContainerSpec{Image: "shop@sha256:" + strings.Repeat("0", 64)}
		var tasks sync.WaitGroup
		for range 3 * maxConcurrentPulls {
			tasks.Go(func() {
				if err := p.pull(t.Context(), "", s, spec, nil, slog.New(slog.DiscardHandler)); err != nil {
					t.Error(err)
				}
			})
		}
		tasks.Wait()
		if copies != 1 || s.pulls != 0 {
			t.Errorf("%d copies, %d pulls", copies, s.pulls)
		}
	})
}

// A task reports the progress of its download, rarely enough to scale to thousands of nodes.
func TestPullReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var said []string
		e := progressPuller{new(layeredPull), func(text string) { said = append(said, text) }, time.Now}
		if err := e.Pull(t.Context(), "x", "", nil, nil); err != nil {
			t.Fatal(err)
		}
		want := []string{"18MB of 30MB of the image are here", "30MB of 40MB of the image are here"}
		if !slices.Equal(said, want) {
			t.Errorf("%q, want %q", said, want)
		}
	})
}

// A slow copy from another node is reported after five seconds, and then every fifteen.
func TestProgressOfCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var said []string
		puller, p := progressPuller{new(fakeRegistry), func(text string) { said = append(said, text) }, time.Now}, newPulls()
		p.swarm = func(_ context.Context, _ string, _ bool, progress func(runtime.Progress)) error {
			file := &countingFile{io.NopCloser(bytes.NewReader(make([]byte, 30e6))), runtime.Progress{ID: "a", Total: 30e6}, progress}
			for buf := make([]byte, 1e6); ; {
				time.Sleep(time.Second)
				if n, _ := file.Read(buf); n == 0 {
					return nil
				}
			}
		}
		spec := &api.ContainerSpec{Image: "shop@sha256:" + strings.Repeat("0", 64)}
		err := p.pull(t.Context(), "", puller, spec, puller.counter(t.Context(), "copy: "), slog.New(slog.DiscardHandler))
		if want := []string{"copy: 6MB of 30MB of the image are here", "copy: 22MB of 30MB of the image are here"}; err != nil ||
			!slices.Equal(said, want) {
			t.Errorf("%q, %v; want %q", said, err, want)
		}
	})
}

// layeredPull is a registry that sends an image of two layers, one of which is announced late.
type layeredPull struct{ fakeRegistry }

func (*layeredPull) Pull(_ context.Context, _, _ string, _ *registry.AuthConfig, progress func(runtime.Progress)) error {
	progress(runtime.Progress{Status: "Pulling from shop"})
	for i := range int64(11) {
		progress(runtime.Progress{ID: "a", Status: "Downloading", Current: 3e6 * i, Total: 30e6})
		time.Sleep(time.Second)
	}
	progress(runtime.Progress{ID: "a", Status: "Pull complete"})
	for range 12 {
		progress(runtime.Progress{ID: "b", Status: "Downloading", Total: 10e6})
		time.Sleep(time.Second)
	}
	return nil
}
