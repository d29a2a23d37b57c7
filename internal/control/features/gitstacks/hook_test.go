package gitstacks_test

import (
	"crypto/rand"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestHook(t *testing.T) { synctest.Test(t, testHook) }

func testHook(t *testing.T) {
	state := fixture.NewState(t)
	update := func(change func(tx *store.Tx) error) {
		t.Helper()
		if _, err := state.Update(t.Context(), change); err != nil {
			t.Fatal(err)
		}
	}
	update(func(tx *store.Tx) error {
		return gitsource.Records().Put(tx, rand.Reader, "shop", &skepv1.GitRecord{Source: &skepv1.GitSource{Stack: "shop"}, Sync: 1})
	})
	server, digest := gitstacks.New(state, nil, rand.Reader), gitsource.HookDigest("secret")
	set := func(stack, digest string) (*skepv1.SetGitHookResponse, error) {
		return server.SetGitHook(t.Context(), &skepv1.SetGitHookRequest{Stack: stack, Digest: digest})
	}
	wake := func(digest string) error {
		_, err := server.WakeGit(t.Context(), &skepv1.WakeGitRequest{Stack: "shop", Digest: digest})
		return err
	}
	wantWakes := func(want uint64) {
		t.Helper()
		if r := gitsource.Records().Get(state.View(), "shop"); r.GetWakes() != want || r.GetSync() != 1 {
			t.Fatalf("got %v, want %d wakes and no sync", r, want)
		}
	}

	_, err := set("shop", digest)
	fixture.WantStatus(t, err, codes.FailedPrecondition, "the webhook of stack shop needs a host name…")
	update(func(tx *store.Tx) error {
		ui := &skepv1.UISettings{Host: "admin.example", HooksOnly: true}
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpsPort: 443, Ui: ui})
	})
	_, err = set("blog", digest)
	fixture.WantStatus(t, err, codes.NotFound, "stack blog follows no git branch…")
	_, err = set("shop", "secret")
	fixture.WantStatus(t, err, codes.InvalidArgument, "the digest of a webhook must be…")
	fixture.WantStatus(t, wake(""), codes.NotFound, "there is no such webhook")
	if resp, err := set("shop", digest); err != nil || resp.GetUrl() != "https://admin.example/hook/shop/" || len(resp.GetWarnings()) > 0 {
		t.Fatalf("got %v, %v", resp, err)
	}
	fixture.WantStatus(t, wake(gitsource.HookDigest("guess")), codes.NotFound, "there is no such webhook")
	wantWakes(0)

	for range 120 { // for twelve seconds
		if err := wake(digest); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
	wantWakes(3)
	time.Sleep(time.Minute)
	wantWakes(4) // the last push is not lost

	if _, err := set("shop", ""); err != nil {
		t.Fatal(err)
	}
	fixture.WantStatus(t, wake(digest), codes.NotFound, "there is no such webhook")
}
