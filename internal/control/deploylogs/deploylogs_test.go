package deploylogs

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func summary(id string) *skepv1.DeploymentSummary {
	return &skepv1.DeploymentSummary{Stack: "shop", Id: id, Attempt: "a", LogNodeId: "m1", LogKey: bytes.Repeat([]byte(id), 32)}
}

func TestLogsAreEncryptedAndReadByOtherManagers(t *testing.T) {
	m1, d := &Store{NodeID: "m1", Dir: filepath.Join(t.TempDir(), "logs")}, summary("1")
	m2 := &Store{NodeID: "m2", Reach: func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		go func() { _ = errors.Join(Serve(m1.Dir, there), there.Close()) }() // the reader sees the result
		return here, nil
	}}
	if _, err := m2.Read(t.Context(), d); !errors.Is(err, ErrGone) {
		t.Errorf("a log that was never written: %v", err)
	}
	for _, attempt := range []string{"earlier", "a"} {
		d.Attempt = attempt
		if _, err := m1.Append(d, 0, []byte("output of "+attempt)); err != nil {
			t.Fatal(err)
		}
	}
	if log, err := m2.Read(t.Context(), d); deployments.LogText(log, 0) != "output of a" {
		t.Errorf("got %v, %v", log, err)
	}
	if data, err := os.ReadFile(filepath.Join(m1.Dir, fileName(d))); err != nil || bytes.Contains(data, []byte("output")) {
		t.Errorf("the file has %q, %v", data, err)
	}
	if err := Serve(m1.Dir, bytes.NewBufferString(strings.Repeat("../", 30))); err == nil {
		t.Error("a path is served")
	}
}

func TestPrune(t *testing.T) {
	state, s := fixture.NewState(t), &Store{NodeID: "m1", Dir: t.TempDir()}
	oldest, newest, moved, dropped := summary("1"), summary("2"), summary("3"), summary("4")
	moved.LogNodeId = "m2"
	for i, d := range []*skepv1.DeploymentSummary{oldest, newest, moved, dropped} {
		_, err := s.Append(d, 0, make([]byte, 1000))
		if err == nil && d != dropped {
			_, err = state.Update(t.Context(), func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
		}
		if err := errors.Join(err, os.Chtimes(filepath.Join(s.Dir, fileName(d)), time.Time{}, time.Unix(int64(i+1), 0))); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		limit, want int
		isCurrent   bool
	}{{maxBytes, 4, false}, {maxBytes, 2, true}, {1500, 1, true}} {
		err := s.prune(state.View, int64(c.limit), c.isCurrent)
		_, readErr := s.Read(t.Context(), newest)
		if files, _ := os.ReadDir(s.Dir); len(files) != c.want || err != nil || readErr != nil {
			t.Errorf("%d bytes leave %d files: %v, %v", c.limit, len(files), err, readErr)
		}
	}
}
