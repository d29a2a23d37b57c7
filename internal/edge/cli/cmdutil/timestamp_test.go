package cmdutil

import (
	"testing"
	"time"
)

func FuzzParseTimestamp(f *testing.F) {
	f.Add("10m")
	f.Add("2026-01-02T03:04:05Z")
	f.Add("1.5")
	f.Fuzz(func(_ *testing.T, s string) { _, _ = ParseTimestamp("--since", s, time.Unix(1e9, 0)) })
}
