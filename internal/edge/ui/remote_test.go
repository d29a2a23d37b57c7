package ui

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestRemote checks that slow data delays no page, is shared by pages, and is dropped when none shows it.
func TestRemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, stream := New(Config{}), make(chan struct{}, 1)
		var calls atomic.Int32
		slow := remote[int32]{Key: "k", Every: time.Minute, Wait: briefly, Fetch: func(context.Context, *caller) (int32, error) {
			n := calls.Add(1)
			time.Sleep(5 * time.Second)
			if n == 1 {
				return 0, errors.New("no leader")
			}
			return n, nil
		}}
		get := func(fetched chan struct{}) result[int32] {
			return slow.get(&view{ui: u, request: httptest.NewRequest(http.MethodGet, "/", nil), now: time.Now(), fetched: fetched})
		}
		start := time.Now()
		if r := get(nil); !r.Loading || time.Since(start) != briefly {
			t.Errorf("a page waited %s for %+v", time.Since(start), r)
		}
		get(stream)
		<-stream
		if r := get(stream); r.Err == nil || calls.Load() != 1 {
			t.Errorf("after %d calls: %+v, want the error of the first", calls.Load(), r)
		}
		time.Sleep(retryEvery)
		get(stream)
		<-stream
		if r := get(nil); r.Value != 2 || r.Err != nil {
			t.Errorf("after a retry: %+v", r)
		}
		time.Sleep(3 * slow.Every)
		u.cache.mu.Lock()
		defer u.cache.mu.Unlock()
		if len(u.cache.entries) > 0 || calls.Load() != 2 {
			t.Errorf("without pages, %d entries remain after %d calls", len(u.cache.entries), calls.Load())
		}
	})
}
