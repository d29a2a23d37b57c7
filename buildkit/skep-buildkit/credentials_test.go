package main

import (
	"strings"
	"testing"
)

func FuzzParseSecrets(f *testing.F) {
	f.Add(`{"npm":"aG9uZXk="}`)
	f.Add(`{"npm":honey}`)
	f.Fuzz(func(t *testing.T, header string) {
		if secrets, err := parseSecrets(header); err != nil && (secrets != nil || strings.Contains(err.Error(), "honey")) {
			t.Errorf("got %q, %v", secrets, err)
		}
	})
}
