package variables_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/variables"
)

func TestPreviousValues(t *testing.T) {
	describe := func(value string, a *variables.Author) string {
		if a == nil {
			return value
		}
		return fmt.Sprint(value, " by ", a.GetUser(), map[bool]string{true: " over an admin"}[a.GetOverridesAdmin()])
	}
	// A step is "USER=VALUE", "USER-" or "USER<", which restores. The user "old" is not recorded.
	for steps, want := range map[string]string{
		"ola=1":                       "1 by ola",
		"ola=1 bob=2":                 "2 by bob, was 1 by ola",
		"ola=1 bob=2 ola=2":           "2 by bob, was 1 by ola",
		"ola=1 ola=2 admin=2":         "2 by admin, was 1 by ola",
		"ola= ola=2 bob<":             " by bob, was 2 by ola",
		"ola=1 ola=2 bob< ola<":       "1 by bob, was 2 by ola",
		"admin=1 admin=2 ola<":        "1 by ola over an admin, was 2 by admin",
		"admin=1 ola=2 admin<":        "1 by admin, was 2 by ola over an admin",
		"ola=1 admin=2 admin<":        "1 by ola over an admin, was 2 by admin",
		"ola=1 ola=2 admin<":          "1 by ola, was 2 by ola",
		"ola=1 admin=2 admin< admin<": "1 by ola over an admin, was 2 by admin", //nolint:dupword // two steps
		"old=1 admin=2 admin<":        "1, was 2 by admin",
		"ola=1 ola=2 ola- ola=3":      "3 by ola",
		"ola=1 ola<":                  "variable A of stack shop has no previous value: store one with `skep env set shop A=VALUE`",
		"admin=1 admin=2 ola- ola<":   "stack shop has no variable \"A\": `skep env ls shop` lists them",
	} {
		var v *skepv1.StackVariables
		var err error
		for step := range strings.FieldsSeq(steps) {
			user, value, isSet := strings.Cut(strings.TrimRight(step, "-<"), "=")
			req := &skepv1.SetVariablesRequest{Stack: "shop"}
			switch {
			case isSet:
				req.Set = map[string]string{"A": value}
			case strings.HasSuffix(step, "-"):
				req.Remove = []string{"A"}
			default:
				req.Restore = []string{"A"}
			}
			by := &variables.Author{User: user, Admin: user == "admin"}
			if user == "old" {
				by = nil
			}
			v, _, err = variables.Change(v, req, by, variables.Usage{})
		}
		got := describe(v.GetValues()["A"], v.GetAuthors()["A"])
		if p := v.GetPrevious()["A"]; p != nil {
			got += ", was " + describe(p.GetValue(), p.GetAuthor())
		}
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", steps, got, want)
		}
	}
}

func TestPreviousValuesAreBounded(t *testing.T) {
	var v *skepv1.StackVariables
	change := func(req *skepv1.SetVariablesRequest, wantPrevious ...string) {
		t.Helper()
		var err error
		v, _, err = variables.Change(v, req, &variables.Author{User: "ola"}, variables.Usage{})
		if err != nil {
			t.Fatal(err)
		}
		if got := slices.Sorted(maps.Keys(v.GetPrevious())); !slices.Equal(got, wantPrevious) {
			t.Fatalf("%q have previous values, want %q", got, wantPrevious)
		}
	}
	set := func(name, value string) *skepv1.SetVariablesRequest {
		return &skepv1.SetVariablesRequest{Set: map[string]string{name: value}}
	}
	large := strings.Repeat("x", variables.MaxBytes-50)
	change(set("C", "1"))
	change(set("C", "2"), "C")
	change(set("A", large+"1"), "C")
	change(set("A", large+"2"), "A", "C") // a stack at the limit can be changed
	change(set("A", "small"), "A", "C")
	change(set("B", large), "A", "C")
	if _, _, err := variables.Change(v, &skepv1.SetVariablesRequest{Restore: []string{"A"}}, nil, variables.Usage{}); err == nil {
		t.Error("a rollback exceeds the limit of the values")
	}
	change(set("B", "small"), "B", "C")

	both := &skepv1.SetVariablesRequest{Set: map[string]string{"C": "3"}, Restore: []string{"C"}}
	if _, _, err := variables.Change(v, both, nil, variables.Usage{}); err == nil {
		t.Error("a variable is both set and restored")
	}
}

func TestPreviousValuesAreMasked(t *testing.T) {
	mask := variables.MaskOf(&skepv1.StackVariables{
		Values:   map[string]string{"KEY": "hunter-2"},
		Previous: map[string]*skepv1.PreviousValue{"KEY": {Value: "hunter-1", Older: []*skepv1.PreviousValue{{Value: "hunter-0"}}}},
	})
	if got := mask.Text("hunter-2 is not hunter-1 or hunter-0"); got != "<KEY> is not <previous KEY> or <earlier KEY>" {
		t.Error(got)
	}
}

func TestRollbackReturnsToTheValueThatHasRun(t *testing.T) {
	// A step is a value, "ok" for a deployment that succeeds, "<" for a rollback, or "back" for a rollback of the
	// services to the value "first-1".
	for steps, want := range map[string]string{
		"good ok bad worse <":               "good",
		"good ok bad worse < < <":           "good",
		"good ok bad worse worst ok <":      "good",
		"old ok good ok bad worse <":        "good",
		"good ok bad < worse worst <":       "good",
		"good ok bad good worse worst <":    "good",
		"first second third <":              "second",
		"first second third < <":            "second",
		"good ok unwanted ok < ok newer <":  "good",
		"good ok unwanted ok < newer bad <": "good",

		"first-1 ok unnoticed ok worse ok back first-1 <": "first-1",
		"first-1 ok unnoticed ok worse ok back <":         "first-1",
		"first-1 ok unnoticed ok worse ok back < <":       "first-1",
		"first-1 ok unnoticed ok worse ok < ok back <":    "first-1",
		"first-1 ok unnoticed ok worse ok back guess <":   "first-1",
		"first-1 ok unnoticed ok worse ok <":              "unnoticed",
		"first-1-and-more ok bad first-1 <":               "first-1-and-more",
	} {
		var v *skepv1.StackVariables
		usage := variables.Usage{Now: time.Unix(1e9, 0)}
		for step := range strings.FieldsSeq(steps) {
			usage.Now = usage.Now.Add(time.Minute)
			req := &skepv1.SetVariablesRequest{Stack: "shop", Set: map[string]string{"A": step}}
			switch step {
			case "ok":
				usage.Succeeded, usage.Settings = usage.Now, [][]byte{[]byte("A=" + v.GetValues()["A"])}
				continue
			case "back":
				usage.Settings = [][]byte{[]byte("A=first-1")}
				continue
			case "<":
				req.Set, req.Restore = nil, []string{"A"}
			}
			var err error
			v, _, err = variables.Change(variables.FollowServices(v, usage, usage), req, nil, usage)
			if err != nil {
				t.Fatalf("%s: %v", steps, err)
			}
		}
		if got := v.GetValues()["A"]; got != want {
			t.Errorf("%s: got %s, want %s", steps, got, want)
		}
	}
}

func TestOlderValuesAreBounded(t *testing.T) {
	for size, want := range map[int]int{10: 10, variables.MaxBytes / 2: 0} {
		var v *skepv1.StackVariables
		usage := variables.Usage{Now: time.Unix(1e9, 0)}
		for i := range 20 {
			usage.Succeeded, usage.Now = usage.Now.Add(time.Minute), usage.Now.Add(time.Hour)
			req := &skepv1.SetVariablesRequest{Set: map[string]string{"A": fmt.Sprint(strings.Repeat("x", size), i)}}
			var err error
			v, _, err = variables.Change(v, req, nil, usage)
			if err != nil {
				t.Fatal(err)
			}
		}
		if p := v.GetPrevious()["A"]; p == nil || len(p.GetOlder()) != want {
			t.Errorf("values of %d bytes: %d older ones, want %d", size, len(p.GetOlder()), want)
		}
	}
}
