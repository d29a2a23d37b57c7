package upgrades

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/node"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/memnet"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

func TestMain(m *testing.M) {
	http.DefaultTransport = offline{} // for the notification targets of the fixtures
	os.Exit(m.Run())
}

// offline is a transport that sends nothing.
type offline struct{}

func (offline) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("the test is offline")
}

// atTime runs a test in a bubble whose clock begins at a time, so that the root CA of a fixture never expires.
func atTime(t *testing.T, now time.Time, test func(*testing.T)) {
	t.Helper()
	if fixture.RaceEnabled() && runtime.GOMAXPROCS(0) > 1 {
		t.Skip("needs -cpu 1 under the race detector (golang.org/issue/76691)")
	}
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(now))
		test(t)
	})
}

// manager is a real daemon with an in-memory network and runtime.
type manager struct {
	*client.Client

	stop func()
}

// startManager runs a daemon whose clock begins at a time, until it is stopped or the test ends.
func startManager(t *testing.T, dataRoot, ip string, now time.Time) *manager {
	t.Helper()
	offset := time.Until(now)
	host := memnet.New(rand.New(rand.NewPCG(1, 1))).Host(ip)
	ctx, cancel := context.WithCancel(t.Context())
	listener, err := host.Listen(ctx, ip+":80")
	check(t, err)
	cfg := node.Config{
		DataRoot: dataRoot, ExecRoot: t.TempDir(), Listeners: []net.Listener{listener}, Network: host,
		AdvertiseAddr: ip, ListenAddr: ip + ":2377", Hostname: "m1", Version: "9.0.0+sim",
		Clock:  func() time.Time { return time.Now().Add(offset) },
		Engine: fake.New(fake.Config{}), Log: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
	}
	var daemon sync.WaitGroup
	daemon.Go(func() {
		err := node.Run(ctx, cfg)
		if err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("the daemon has ended: %v", err)
		}
	})
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return host.Dial(ctx, ip+":80") },
	}
	m := &manager{Client: client.NewWithTransport(ip, transport), stop: func() {
		cancel()
		daemon.Wait()
	}}
	t.Cleanup(m.stop)
	return m
}

// awaitLeader waits until the manager accepts a write that changes nothing of the fixture.
func (m *manager) awaitLeader(t *testing.T) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		_, err := m.DismissNotificationsNote(t.Context())
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the manager accepts no write: %v", err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// restoreManager starts a daemon outside of any swarm, and restores a backup on it.
func restoreManager(t *testing.T, backup []byte) *manager {
	t.Helper()
	m := startManager(t, t.TempDir(), "10.0.0.1", time.Now())
	_, err := m.Restore(t.Context(), bytes.NewReader(backup), client.RestoreOptions{ListenAddr: "10.0.0.1:2377", AdvertiseAddr: "10.0.0.1"})
	check(t, err)
	m.awaitLeader(t)
	return m
}

// backup returns a decrypted backup of the manager's state.
func (m *manager) backup(t *testing.T) []byte {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	check(t, err)
	sealed, err := m.Backup(t.Context(), client.BackupOptions{Recipients: []string{key.Recipient().String()}})
	check(t, err)
	defer sealed.Close()
	return decrypt(t, sealed, key)
}

func (m *manager) state(t *testing.T) *store.Snapshot {
	t.Helper()
	_, s := parseBackup(t, m.backup(t))
	return s
}
