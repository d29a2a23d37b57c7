//go:build linux && !client

package main

import (
	"io"
	"log/slog"
	"strings"
	"testing"
)

func TestJournalHandler(t *testing.T) {
	var out strings.Builder
	log := slog.New(newJournalHandler(&out, &slog.HandlerOptions{Level: slog.LevelInfo},
		func(w io.Writer, o *slog.HandlerOptions) slog.Handler { return slog.NewTextHandler(w, o) }))
	log.Debug("not wanted")
	log.Info("begins", slog.Group("g", slog.String("time", "is its own")))
	log = log.With(slog.String("node_id", "n1"))
	log.Warn("limps")
	log.WithGroup("g").Error("ends", slog.Int("n", 2))
	want := `<6>level=INFO msg=begins g.time="is its own"
<4>level=WARN msg=limps node_id=n1
<3>level=ERROR msg=ends node_id=n1 g.n=2
`
	if out.String() != want {
		t.Errorf("the journal reads\n%s, not\n%s", out.String(), want)
	}
}
