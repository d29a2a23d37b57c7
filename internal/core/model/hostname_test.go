package model

import "testing"

func TestStableHostname(t *testing.T) {
	for service, want := range map[string]string{
		"Shop_db": "shop-db-{{.Task.Slot}}",
		"a-stack-with-a-rather-long-name_message-queue": "a-stack-with-a-rather-long-n-82835ae7-{{.Task.Slot}}",
	} {
		if got := StableHostname(service); got != want {
			t.Errorf("%s: %s, want %s", service, got, want)
		}
	}
}
