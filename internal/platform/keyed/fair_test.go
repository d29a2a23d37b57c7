package keyed

import (
	"context"
	"testing"
	"testing/synctest"
)

func TestFair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := NewFair(3)
		ctx, cancel := context.WithCancel(t.Context())
		got := map[string]chan func(){"blog": make(chan func(), 9), "shop": make(chan func(), 9)}
		ask := func(key string, n int) {
			for range n {
				go func() {
					if release, err := f.Acquire(ctx, key); err == nil {
						got[key] <- release
					}
				}()
			}
			synctest.Wait()
		}
		want := func(blog, shop int) {
			t.Helper()
			if synctest.Wait(); len(got["blog"]) != blog || len(got["shop"]) != shop {
				t.Fatalf("blog has %d places and shop %d, want %d and %d", len(got["blog"]), len(got["shop"]), blog, shop)
			}
		}
		ask("blog", 9)
		want(3, 0)
		ask("shop", 3)
		want(3, 1)
		(<-got["blog"])()
		want(2, 1)
		(<-got["shop"])()
		want(2, 1)
		cancel()
		synctest.Wait()
		for _, places := range got {
			for len(places) > 0 {
				(<-places)()
			}
		}
		if f.used+len(f.held)+len(f.waiting) != 0 {
			t.Errorf("%d places are used, by %v, and %v wait", f.used, f.held, f.waiting)
		}
	})
}
