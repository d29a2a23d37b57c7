package git

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/skep-dev/skep/e2e/harness"
)

// migrating has the script of a migration, and a release, which never becomes healthy if it is "bad".
const migrating = `
services:
  migrate: {image: IMAGE, entrypoint: [sh, -c, "%s"], restart: "no", stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}}
  web:
    image: IMAGE
    entrypoint: [sleep, "9999"]
    environment: ["RELEASE=%s"]
    healthcheck: {test: [CMD, sh, -c, "test $$RELEASE != bad"], start_period: 1h, start_interval: 1s}
    depends_on: {migrate: {condition: service_completed_successfully}}
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1s}}
`

const endMigration = "skep exec shop_migrate touch /end || true" // the container may exit first

// pushLongMigration pushes a release, and returns while its migration waits for endMigration.
func (f *forge) pushLongMigration(t *testing.T, release string) string {
	t.Helper()
	script := "touch /begun; until test -e /end; do sleep 1; done; echo migrated " + release
	commit := f.Push(t, "Migrate", "compose.yaml", fmt.Sprintf(migrating, script, release))
	f.Sh(t, "timeout 120 sh -c 'until skep exec shop_migrate ls /begun 2>/dev/null; do sleep 1; done'")
	return commit
}

func migratingForge(t *testing.T, managers int) *forge {
	t.Helper()
	f := emptyForge(t, managers)
	url, credentials := f.ServeHTTPS(t)
	f.Push(t, "First", "compose.yaml", fmt.Sprintf(migrating, "true", "1"))
	f.Sh(t, "skep git add shop --every 5s --timeout 1h "+url+credentials)
	return f
}

func TestRevertDuringMigration(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := migratingForge(t, 1)
	bad := f.pushLongMigration(t, "bad")
	revert := f.Push(t, "Revert", "compose.yaml", fmt.Sprintf(migrating, "true", "1"))
	f.await(t, "m1", "shop", "commit "+revert+" waits until shop_migrate has completed", "`skep git sync --force shop`")
	f.Want(t, endMigration+"; skep git sync shop; skep logs shop_migrate", "runs "+revert, "commit "+bad+" was replaced", "migrated bad")
	f.WantProblem(t, "m1", time.Minute)

	second := f.pushLongMigration(t, "2")
	invalid := f.Push(t, "Invalid", "compose.yaml", "services: [")
	f.WantFailure(t, "skep git sync --force shop", "commit "+invalid+" of stack shop failed")
	f.Sh(t, endMigration)
	f.await(t, "m1", "shop", second+" Migrate", "commit "+invalid+" failed")
	f.WantProblem(t, "m1", time.Minute, "commit "+invalid+" failed")

	f.pushLongMigration(t, "3")
	revert = f.Push(t, "Revert", "compose.yaml", fmt.Sprintf(migrating, "true", "1"))
	f.Want(t, "skep git sync --force shop; skep exec shop_web env", "runs "+revert, "RELEASE=1")

	// The pipeline of a reverted commit must not get the success of the revert.
	f.Push(t, "Bad", "compose.yaml", fmt.Sprintf(migrating, "true", "bad"))
	f.Want(t, `skep git sync shop & pipeline=$!
		timeout 60 sh -c 'until skep git ls | grep -q incomplete; do sleep 1; done'; sleep 2
		git revert --no-edit HEAD; git push -q; ! wait $pipeline`, "of stack shop was replaced by")
}

func TestLeaderChangeDuringReplacement(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := migratingForge(t, 3)
	bad := f.Push(t, "Bad", "compose.yaml", fmt.Sprintf(migrating, "true", "bad"))
	f.await(t, "m1", "shop", "an incomplete rollout of "+bad)
	leader, err := f.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	fix := f.Push(t, "Fix", "compose.yaml", fmt.Sprintf(migrating, "sleep 5", "2"))
	f.await(t, "m1", "shop", "deploying "+fix)
	f.Dev(t, "kill", leader)
	f.Dev(t, "start", leader)
	f.await(t, "m1", "shop", fix+" Fix (Test Author): deployed")
	f.WantProblem(t, "m1", 2*time.Minute)
	f.Want(t, "skep exec shop_web env; skep git ls shop", "RELEASE=2", "Replaced:   "+bad)
}

// TestImageAfterCommit pushes the image of a commit late, and then reverts to it during an outage of the registry.
func TestImageAfterCommit(t *testing.T) {
	harness.SkipUnlessFull(t)
	t.Parallel()
	f := emptyForge(t, 1)
	url, credentials := f.ServeHTTPS(t)
	listener, err := harness.ListenIn(t.Context(), f.Node(t, "m1").PID, "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var isDown atomic.Bool
	images := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isDown.Load() {
			http.Error(w, "maintenance", http.StatusServiceUnavailable)
			return
		}
		images.ServeHTTP(w, r)
	})}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	loaded := fmt.Sprintf(site, "1", "1s")
	release := func(tag string) string {
		return f.Push(t, "Release", "compose.yaml", strings.Replace(loaded, "IMAGE", `"`+listener.Addr().String()+"/hive/app:"+tag+`"`, 1))
	}

	commit := release("1")
	f.WantFailure(t, "skep git add shop --every 24h "+url+credentials, "would wait for image", commit+" of stack shop waits", "does not exist")
	f.Want(t, "skep status", "commit "+commit+" waits")
	f.WantProblem(t, "m1", time.Minute)
	harness.FillRegistry(t, f.Swarm, "m1", images)
	f.await(t, "m1", "shop", commit+" Release (Test Author): deployed")

	isDown.Store(true)
	f.Push(t, "Another image", "compose.yaml", loaded)
	f.Sh(t, "skep git sync shop")
	release("2")
	f.WantFailure(t, "skep git sync shop", "waits", "is not available")
	commit = release("1")
	f.Want(t, "skep git sync shop", "runs "+commit)

	commit = release("")
	f.WantFailure(t, "skep git sync shop", commit+" of stack shop failed")
}
