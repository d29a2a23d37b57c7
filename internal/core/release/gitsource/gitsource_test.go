package gitsource_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

func TestURLs(t *testing.T) {
	for url, refusal := range map[string]string{
		"git@github.com:acme/shop.git":         "",
		"ssh://git@[2001:db8::1]:22/shop.git":  "",
		"https://deploy@example.com/acme/shop": "",
		"https://me:hunter2@example.com/shop":  "has a password",
		"http://example.com/shop":              "must use HTTPS or SSH",
		"HTTPS://example.com/shop":             "must use HTTPS or SSH",
		"git://example.com/shop":               "must use HTTPS or SSH",
		"file:///etc":                          "is not valid",
		"/srv/shop.git":                        "is not valid",
		"ext::sh":                              "is not valid",
		"https://example.com/shop?hunter2":     "is not valid",
		"ssh://example.com/shop":               "names no user",
		"git@example.com:a\nb":                 "control character",
	} {
		err := gitsource.Normalize(&skepv1.GitSource{Stack: "shop", Url: url})
		if (err == nil) != (refusal == "") || err != nil && (!strings.Contains(err.Error(), refusal) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%q: got %v, want %q", url, err, refusal)
		}
	}
}

func TestPaths(t *testing.T) {
	s := &skepv1.GitSource{Stack: "shop", Url: "git@host:shop", Path: "./apps/shop/", Watch: []string{"lib//go"}, Files: []string{"../base.yaml"}}
	if err := gitsource.Normalize(s); err != nil || !slices.Equal(gitsource.Watched(s), []string{"apps/shop", "lib/go", "apps/base.yaml"}) {
		t.Errorf("got %q, %v", gitsource.Watched(s), err)
	}
	s.Watch = []string{"."}
	if gitsource.Normalize(s) != nil || gitsource.Watched(s) != nil {
		t.Errorf("the root does not stand for the whole repository: %q", gitsource.Watched(s))
	}
	for _, s := range []*skepv1.GitSource{
		{Stack: "shop", Path: "../x"},
		{Stack: "shop", Watch: []string{"/etc"}},
		{Stack: "shop", Path: "a", Files: []string{"../../compose.yaml"}},
		{Stack: "shop", Branch: "a:b"},
		{Stack: "skep-git"},
		{Stack: "Shop"},
	} {
		s.Url = "git@host:shop"
		if gitsource.Normalize(s) == nil {
			t.Errorf("%v is accepted", s)
		}
	}
}

func TestRepeats(t *testing.T) {
	type record = skepv1.GitRecord
	for name, c := range map[string]struct {
		record    *record
		state     skepv1.GitStatus_State
		attempts  uint32
		variables uint64
		waited    time.Duration
		want      bool
	}{
		"a failed commit":                {&record{}, skepv1.GitStatus_FAILED, 0, 1, 100 * time.Hour, false},
		"a failed commit, on request":    {&record{Sync: 1}, skepv1.GitStatus_FAILED, 0, 0, 0, true},
		"a deployed commit, on request":  {&record{Sync: 1}, skepv1.GitStatus_DEPLOYED, 0, 0, time.Hour, false},
		"a deployed commit, forced":      {&record{Sync: 1, ForcedSync: 1}, skepv1.GitStatus_DEPLOYED, 0, 0, 0, true},
		"new variables":                  {&record{}, skepv1.GitStatus_DEPLOYED, 0, 1, time.Hour, false},
		"new variables, on request":      {&record{Sync: 1}, skepv1.GitStatus_DEPLOYED, 0, 1, 0, true},
		"new settings":                   {&record{Generation: 1}, skepv1.GitStatus_DEPLOYED, 0, 0, 0, true},
		"no verdict":                     {&record{}, skepv1.GitStatus_RETRYING, 1, 0, time.Minute, true},
		"no verdict, often":              {&record{}, skepv1.GitStatus_RETRYING, 99, 0, 59 * time.Minute, false},
		"no verdict, often, an hour ago": {&record{}, skepv1.GitStatus_RETRYING, 99, 0, time.Hour, true},
		"the job has ended":              {&record{}, skepv1.GitStatus_DEPLOYING, 1, 0, 0, true},
		"the job has ended again":        {&record{Sync: 1}, skepv1.GitStatus_DEPLOYING, 2, 0, 0, false},
	} {
		c.record.Status = &skepv1.GitStatus{State: c.state, Attempts: c.attempts}
		if got := gitsource.Repeats(&skepv1.GitOrder{Record: c.record, Variables: c.variables}, c.waited); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestAnyCommitMakesAValidMessage(t *testing.T) {
	c := &skepv1.GitCommit{Id: strings.Repeat("a", 40), Subject: "\x1b[2J\xff\u202e" + strings.Repeat("ü\n", 500), Author: strings.Repeat("名", 500)}
	gitsource.CleanCommit(c)
	if message := gitsource.Message(c); deployments.CheckMessage(message) != nil || strings.ContainsRune(message, '\u202e') {
		t.Errorf("got %q", message)
	}
}

// TestAnyStatusFitsIntoAReport: the job would repeat a report that is too large forever.
func TestAnyStatusFitsIntoAReport(t *testing.T) {
	long := strings.Repeat("😀", 10_000)
	s := &skepv1.GitStatus{Error: long, Output: long, FetchError: long, Plan: &skepv1.GitPlan{Text: long, Error: long}}
	for i := range 100 {
		s.Warnings = append(s.Warnings, &skepv1.Warning{Code: "label", Text: fmt.Sprint(i, long)})
		s.Plan.MissingGrants = append(s.Plan.MissingGrants, &skepv1.StackGrant{Name: long[:2400]}, &skepv1.StackGrant{Name: "/a\r/b"})
	}
	s.Warnings = append(s.Warnings, &skepv1.Warning{Code: "mount-removed", Protected: true})
	s.Plan.Warnings = s.GetWarnings()
	gitsource.Clean(s)
	data, _ := protojson.Marshal(s)
	if len(data) > gitsource.MaxStatusBytes || s.GetWarnings()[0].GetCode() != "mount-removed" || strings.Contains(string(data), "/a") {
		t.Errorf("%d bytes, and the first warning is %s", len(data), s.GetWarnings()[0].GetCode())
	}
	again := proto.CloneOf(s)
	if gitsource.Clean(again); !proto.Equal(s, again) {
		t.Error("the leader stores another status than the job has sent")
	}
}

func TestHideUsers(t *testing.T) {
	for text, want := range map[string]string{
		"https://token@example.com/shop":                 `https://***@example.com/shop`,
		`get "https://me@corp.com@example.com:8/a@b": x`: `get "https://***@example.com:8/a@b": x`,
		"https://x-token-auth@bitbucket.org/acme/shop":   "",
		"https://example.com/@acme/shop":                 "",
		"ssh://deploy@example.com/shop":                  "",
		"deploy@example.com:shop":                        "",
	} {
		if got := gitsource.HideUsers(text); got != cmp.Or(want, text) {
			t.Errorf("%s: got %s", text, got)
		}
	}
	err := gitsource.Normalize(&skepv1.GitSource{Stack: "shop", Url: "https://hunter2@example.com/shop", HostKeys: []string{"key"}})
	if err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v", err)
	}
}
