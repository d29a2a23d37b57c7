package model

import "testing"

func TestCallerName(t *testing.T) {
	for who, want := range map[string]string{
		"uid=0 gid=0 pid=7 (docker)":     "root (docker)",
		"uid=1000 gid=1000 pid=7 (curl)": "uid 1000 (curl)",
		"uid=0 gid=0 pid=7":              "root",
		"user alice":                     "user alice",
		"cn=ci":                          "cn=ci",
		"":                               "",
	} {
		if got := CallerName(who); got != want {
			t.Errorf("%q is called %q, want %q", who, got, want)
		}
	}
}
