package logs_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/logs"
)

func TestFinder(t *testing.T) {
	for _, c := range []struct {
		text      string
		exp, fold bool
		line      string
		want      bool
	}{
		{"", false, false, "anything", true},
		{"a.c", false, false, "abc", false},
		{"a.c", true, false, "abc\n", true},
		{"c$", true, false, "abc\r\n", true},
		{"ERROR", false, false, "an error", false},
		{"ERROR", false, true, "an error", true},
		{"Straße", false, true, "STRAßE 1", true},
		{"^err", true, true, "ERR 1", true},
		{"level=error", false, false, "\x1b[31mlevel\x1b[0m=error", true},
		{"a link", false, false, "\x1b]8;;http://x.test\x07a\x1b]8;;\x1b\\ link", true},
		{"[3", false, false, "\x1b[3", true}, // no whole order to a terminal: text
	} {
		f, err := logs.NewFinder(&skepv1.LogPattern{Text: c.text, Regexp: c.exp, IgnoreCase: c.fold})
		if err != nil {
			t.Fatal(err)
		}
		if got := f.In([]byte(c.line)); got != c.want {
			t.Errorf("%q in %q: %t", c.text, c.line, got)
		}
	}
	for text, want := range map[string]string{
		"a(":                                 "not a valid regular expression",
		strings.Repeat("x", 1001):            "the maximum is 1000",
		strings.Repeat("(a{90}b{90}){5}", 9): "too large",
		"(a{1000}){1000}":                    "not a valid regular expression",
	} {
		if _, err := logs.NewFinder(&skepv1.LogPattern{Text: text, Regexp: true}); model.KindOf(err) != model.Invalid ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%.20s: %v, want %s", text, err, want)
		}
	}
}

func FuzzFinder(f *testing.F) {
	f.Add("a+", "\x1b[1mab")
	f.Add("(?i)x{3}", "\x1b]0;t\x07xxX")
	f.Fuzz(func(t *testing.T, text, line string) {
		find, err := logs.NewFinder(&skepv1.LogPattern{Text: text, Regexp: true})
		if err == nil {
			find.In([]byte(line))
		}
		if plain := logs.Plain([]byte(line)); len(plain) > len(line) {
			t.Errorf("%q became %q", line, plain)
		}
	})
}

// around is the reference implementation of a filter: it returns n lines before and after each match.
func around(found []bool, n int) (out []int) {
	for i := range found {
		if slices.Contains(found[max(0, i-n):min(len(found), i+n+1)], true) {
			out = append(out, i)
		}
	}
	return out
}

// TestFilter: it passes on what was found with its neighbours, each line once and in order, also if another filter
// takes over midway.
func TestFilter(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		found := rapid.SliceOfN(rapid.Bool(), 0, 30).Draw(t, "found")
		n := rapid.IntRange(0, 4).Draw(t, "around")
		f := logs.Filter{Before: n, After: n}
		var got []int
		for i, hit := range found {
			for _, l := range f.Next(hit, func() *skepv1.LogLine { return &skepv1.LogLine{Offset: int64(i)} }) {
				got = append(got, int(l.GetOffset()))
				if l.GetBeside() == found[l.GetOffset()] {
					t.Errorf("line %d is marked wrongly", l.GetOffset())
				}
			}
		}
		if want := around(found, n); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// TestTail: reading from the reported position returns the last lines that were found, with those before them.
func TestTail(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		found := rapid.SliceOfN(rapid.Bool(), 1, 30).Draw(t, "found")
		last, before := rapid.IntRange(0, 5).Draw(t, "last"), rapid.IntRange(0, 3).Draw(t, "before")
		tail := logs.NewTail[int](last, before)
		for i, hit := range found {
			tail.Next(hit, i+1)
		}
		var hits []int
		for i, hit := range found {
			if hit {
				hits = append(hits, i)
			}
		}
		hits = hits[max(0, len(hits)-last):]
		start := tail.Start()
		if len(hits) == 0 {
			if start != (logs.Start[int]{Place: len(found)}) {
				t.Errorf("nothing was found, and it begins at %+v of %d", start, len(found))
			}
			return
		}
		var got []int
		for i := start.Place; i < len(found); i++ {
			if found[i] {
				got = append(got, i)
			}
		}
		if !slices.Equal(got[start.Earlier:], hits) || start.Place != max(0, hits[0]-before) {
			t.Errorf("begins at %+v with %v, want %v", start, got, hits)
		}
	})
}

func at(second int, text string) *skepv1.LogLine {
	return &skepv1.LogLine{Time: timestamppb.New(time.Unix(int64(second), 0)), Data: []byte(text)}
}

func texts(lines []*skepv1.LogLine) string {
	var out []string
	for _, l := range lines {
		out = append(out, string(l.GetData()))
	}
	return strings.Join(out, " ")
}

// TestOrder follows two nodes through what they have, a silence, and new lines.
func TestOrder(t *testing.T) {
	now := time.Unix(1000, 0)
	o := logs.Order{Hold: time.Second}
	o.Begin(1)
	o.Begin(2)
	next := func(want string, wait time.Duration) {
		t.Helper()
		lines, again := o.Next(now, 100)
		if got := texts(lines); got != want || (wait > 0 || !again.IsZero()) && !again.Equal(now.Add(wait)) {
			t.Errorf("got %q and %v, want %q and %v", got, again.Sub(now), want, wait)
		}
	}
	put := func(id int, live bool, lines ...*skepv1.LogLine) {
		o.Put(id, &skepv1.LogLines{Lines: lines, Live: live}, now)
	}
	put(1, false, at(1, "a"), at(3, "c"))
	next("", 0) // node 2 may have older ones
	o.Put(2, &skepv1.LogLines{Through: timestamppb.New(time.Unix(2, 0))}, now)
	next("a", 0)
	put(2, false, at(2, "b"), at(4, "d"))
	next("b c", 0)
	o.Away(1)
	next("d", 0) // a silent node is not waited for
	put(1, true)
	put(2, true)
	if !o.Live() {
		t.Error("both have sent all that there was")
	}
	put(1, false, at(9, "f"))
	next("", time.Second) // a new line waits for older ones
	put(2, false, at(8, "e"))
	next("e", time.Second)
	now = now.Add(time.Second)
	next("f", 0)
	o.End(1)
	put(2, false, at(10, "g"))
	next("g", 0)
}

// TestOrderHoldsForAll: what several sources have before anything is new comes in order, however it is cut up.
func TestOrderHoldsForAll(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var o logs.Order
		count := rapid.IntRange(1, 4).Draw(t, "sources")
		rest, all := make([][]int, count), []int{}
		for i := range rest {
			rest[i] = rapid.SliceOfN(rapid.IntRange(0, 50), 0, 12).Draw(t, fmt.Sprint("times of ", i))
			slices.Sort(rest[i])
			all = append(all, rest[i]...)
			o.Begin(i)
		}
		slices.Sort(all)
		var got []int
		take := func() {
			lines, _ := o.Next(time.Unix(100, 0), rapid.IntRange(1, 5).Draw(t, "most"))
			for _, l := range lines {
				got = append(got, int(l.GetTime().GetSeconds()))
			}
		}
		ended := make([]bool, count)
		for slices.Contains(ended, false) {
			i := rapid.IntRange(0, count-1).Draw(t, "source")
			if ended[i] {
				continue
			}
			n := rapid.IntRange(0, len(rest[i])).Draw(t, "lines")
			m := new(skepv1.LogLines)
			for _, second := range rest[i][:n] {
				m.Lines = append(m.Lines, at(second, ""))
			}
			rest[i] = rest[i][n:]
			o.Put(i, m, time.Unix(100, 0))
			if len(rest[i]) == 0 {
				ended[i] = true
				o.End(i)
			}
			take()
		}
		for range all {
			take()
		}
		if !slices.Equal(got, all) {
			t.Errorf("got %v, want %v", got, all)
		}
	})
}
