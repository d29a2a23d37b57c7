package ui

import (
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
)

func TestWithoutTitle(t *testing.T) {
	p := &skepv1.Problem{Subject: "node w1", Headline: "down"}
	for text, want := range map[string]string{
		"node w1 is down: heartbeat failure": "heartbeat failure",
		"node w1 is down":                    "",
		"node w1: down; restart it":          "restart it",
		"node w1: its disk is full":          "its disk is full",
		"node w1 is downloading":             "node w1 is downloading",
	} {
		if got := withoutTitle(p, text); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

func TestShortcuts(t *testing.T) {
	have := shortcuts{"skep rollback": "Return", "skep logs web": "Logs"}
	const sentence = "Deploy a fix, or run `skep rollback web 3`. `skep logs web2` has more"
	if got := have.apply(sentence); got != "Deploy a fix, or select “Return”. `skep logs web2` has more" {
		t.Errorf("got %q", got)
	}
}
