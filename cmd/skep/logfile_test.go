//go:build linux && !client

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// TestBoundedLog: the log of a background daemon once grew for ever.
func TestBoundedLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "skep.log")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	l := &boundedLog{file: f, limit: 6400}
	line := append(bytes.Repeat([]byte("x"), 99), '\n')
	for range 1000 {
		if _, err := l.Write(line); err != nil {
			t.Fatal(err)
		}
	}
	for _, file := range []string{path, path + ".1"} {
		data, err := os.ReadFile(file)
		if err != nil || len(data) == 0 || len(data) > 6400+200 || len(data)%len(line) != 0 {
			t.Errorf("%s has %d bytes, %v", file, len(data), err)
		}
	}
}
