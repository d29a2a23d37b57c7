package skepapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// TestMerge: logs are merged chronologically, and a clock that was set back reorders no node's records.
func TestMerge(t *testing.T) {
	log := func(node string, seconds ...int64) []client.Change {
		var list []client.Change
		for i, s := range seconds {
			list = append(list, client.Change{Node: node, AuditRecord: client.AuditRecord{Seq: uint64(i + 1), Time: time.Unix(s, 0)}})
		}
		return list
	}
	for name, c := range map[string]struct {
		logs [][]client.Change
		n    int
		want string
	}{
		"none":           {nil, 10, ""},
		"two":            {[][]client.Change{log("b", 1, 4), nil, log("a", 1, 2, 5)}, 10, "a1 b1 a2 b2 a3 "},
		"the newest":     {[][]client.Change{log("a", 1, 3, 5), log("b", 2, 4)}, 2, "b2 a3 "},
		"clock set back": {[][]client.Change{log("a", 10, 2, 11), log("b", 3, 12)}, 10, "b1 a1 a2 a3 b2 "},
	} {
		got := ""
		for _, r := range merge(c.logs, c.n) {
			got += fmt.Sprint(r.Node, r.Seq, " ")
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// A manager of an older version answers with records that it has not filtered.
func TestPageFiltersAgain(t *testing.T) {
	record := func(node, who string, second int64) client.Change {
		return client.Change{Node: node, AuditRecord: client.AuditRecord{Who: who, Time: time.Unix(second, 0)}}
	}
	filter := changeFilter{Who: "anna", Before: time.Unix(5, 0)}
	got := page([][]client.Change{
		{record("new", "anna", 1), record("new", "anna", 3)},
		{record("old", "anna", 2), record("old", "bert", 4), record("old", "anna", 5)},
	}, 2, filter, new(API).matcher(filter, store.Empty()))
	if len(got) != 2 || got[0] != record("old", "anna", 2) || got[1] != record("new", "anna", 3) {
		t.Errorf("got %+v", got)
	}
}

func TestSeenBy(t *testing.T) {
	scope := users.ScopeIn(store.Empty(), []string{"shop"})
	for record, want := range map[string]bool{
		"POST /services/{id}/update shop_web":           true,
		"POST /skep/v1/stacks/{name}/return shop":       true,
		"POST /skep/v1/stacks/{name}/return blog":       false,
		"POST /skep/v1/volumes/restore shop_data":       true,
		"POST /skep/v1/volumes/restore blog_data":       false,
		"POST /skep/v1/volumes/targets shop_offsite":    false,
		"POST /skep/v1/secrets/{id}/plan shop_password": false,
	} {
		words := strings.Fields(record)
		change := client.Change{AuditRecord: client.AuditRecord{What: words[0] + " " + words[1], Object: words[2], Outcome: audit.Done}}
		if seenBy(scope, WrittenKinds(), change) != want {
			t.Errorf("%s: want %v", record, want)
		}
	}
}
