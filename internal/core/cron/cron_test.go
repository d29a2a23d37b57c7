package cron

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// localMinutes returns the local time of every minute in a span, as if it were UTC.
func localMinutes(zone *time.Location, from, to time.Time) (list []time.Time) {
	for t := from; t.Before(to); t = t.Add(time.Minute) {
		_, offset := t.In(zone).Zone()
		list = append(list, t.Add(time.Duration(offset)*time.Second))
	}
	return list
}

// oracle lists the due times in a span by looking at its localMinutes.
func oracle(from time.Time, local []time.Time, hourly bool, match func(local time.Time) bool) []time.Time {
	var due []time.Time
	reached := local[0]
	for i, now := range local[1:] {
		t, passed := from.Add(time.Duration(i+1)*time.Minute), false
		for reached.Before(now) {
			reached = reached.Add(time.Minute)
			passed = passed || match(reached)
		}
		if hourly && match(now) || !hourly && passed {
			due = append(due, t)
		}
	}
	return due
}

func TestCalendar(t *testing.T) {
	t.Parallel()
	at := func(hour, minute int) func(time.Time) bool {
		return func(l time.Time) bool { return l.Hour() == hour && l.Minute() == minute }
	}
	schedules := []struct {
		text   string
		hourly bool
		match  func(time.Time) bool
	}{
		{"30 2 * * *", false, at(2, 30)},
		{"0 2 * * *", false, at(2, 0)},
		{"45 1 * * *", false, at(1, 45)},
		{"@daily", false, at(0, 0)},
		{"30 23 * * *", false, at(23, 30)},
		{"*/20 0-3 * * sun", false, func(l time.Time) bool { return l.Minute()%20 == 0 && l.Hour() <= 3 && l.Weekday() == time.Sunday }},
		{"@hourly", true, func(l time.Time) bool { return l.Minute() == 0 }},
		{"15,45 * * * sat,sun", true, func(l time.Time) bool { return l.Minute()%30 == 15 && l.Weekday()%6 == 0 }},
	}
	zones := []string{"Europe/Berlin", "America/New_York", "Australia/Lord_Howe", "America/Santiago"}
	for _, name := range slow.Pick(zones, zones[:1]) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// A leap year that zone files describe by a rule rather than by a list of transitions.
			from := time.Date(2040, 1, 5, 12, 0, 0, 0, time.UTC)
			var local []time.Time
			for _, c := range schedules {
				s, err := Parse(c.text, name)
				if err != nil {
					t.Fatal(err)
				}
				if local == nil {
					local = localMinutes(s.zone, from, from.AddDate(1, 0, 0))
				}
				want := oracle(from, local, c.hourly, c.match)
				last := from
				for i, due := range want {
					for _, after := range []time.Time{last, last.Add(due.Sub(last) / 2), due.Add(-time.Millisecond)} {
						if got := s.Next(after); !got.Equal(due) {
							t.Fatalf("%q: Next(%v) = %v, want %v", c.text, after.In(s.zone), got.In(s.zone), due.In(s.zone))
						}
					}
					if i%17 == 1 {
						if got := s.Latest(from, due.Add(-time.Second)); !got.Equal(last) {
							t.Fatalf("%q: Latest before %v = %v, want %v", c.text, due, got, last)
						}
					}
					last = due
				}
			}
		})
	}
}

func TestEvery(t *testing.T) {
	s, err := Parse("@every 90s", "")
	if err != nil {
		t.Fatal(err)
	}
	from := time.Unix(1000, 0)
	got := []int64{s.Next(from).Unix(), s.Latest(from, time.Unix(1300, 0)).Unix()}
	if want := []int64{1090, 1270}; !slices.Equal(got, want) {
		t.Errorf("next and latest = %v, want %v", got, want)
	}
}

func TestRefusals(t *testing.T) {
	for text, want := range map[string]string{
		"":                             "not 0",
		"* * * *":                      "not 4",
		"61 * * * *":                   `the minute "61"`,
		"0 0 25 * * *":                 `the hour "25"`,
		", * * * * *":                  `the second ","`,
		"0 0 * * funday":               `the day of the week "funday"`,
		"0 0 30 2 *":                   "never comes",
		"@fortnightly":                 "@fortnightly is unknown",
		"@every 10ms":                  "whole seconds",
		"CRON_TZ=Mars/Base 0 0 * * *":  `unknown time zone "Mars/Base"`,
		"TZ=Local @daily":              "unknown time zone",
		"CRON_TZ=UTC":                  "not 0",
		"CRON_TZ=UTC TZ=UTC * * * * *": `the second "TZ=UTC"`,
		"CRON_TZ=Asia/Tokyo 0 0 * * 9": "day of the week",
	} {
		if _, err := Parse(text, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %v, want an error with %q", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"30 2 * * *", "*/5 * * * * ?", "@every 1h", "CRON_TZ=Europe/Berlin @daily", "0 0 29 2 *"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := Parse(text, "")
		if err != nil {
			return
		}
		from := time.Date(2030, 3, 30, 0, 0, 0, 0, time.UTC)
		if next := s.Next(from); !next.After(from) || !s.Latest(from, next).Equal(next) {
			t.Errorf("%q: Next = %v, Latest = %v", text, next, s.Latest(from, next))
		}
	})
}
