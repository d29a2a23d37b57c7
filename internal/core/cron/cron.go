// Package cron parses schedules and computes their due times. It uses the syntax of github.com/robfig/cron, but has its
// own rules for daylight saving time. A Schedule is an immutable value.
package cron

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for hosts without a time zone database

	robfig "github.com/robfig/cron/v3"
)

// Schedule is a set of due times.
type Schedule struct {
	// Either fields or every is set. fields matches local times that are written as UTC.
	fields *robfig.SpecSchedule
	every  time.Duration
	zone   *time.Location
	text   string
}

// String returns the schedule with its time zone, as Parse accepts it.
func (s Schedule) String() string { return s.text }

// Zone returns the time zone with an IANA name. The name "" means UTC.
func Zone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" { // managers may have different local zones
		return nil, fmt.Errorf("unknown time zone %q: use a name such as Europe/Berlin or UTC", name)
	}
	return zone, nil
}

// Parse parses five fields with optional leading seconds, a descriptor such as @daily, or @every DURATION. The time
// zone is either given by name or in a prefix CRON_TZ=NAME.
func Parse(text, zoneName string) (s Schedule, err error) {
	words := strings.Fields(text)
	if len(words) > 0 {
		if key, name, _ := strings.Cut(words[0], "="); key == "CRON_TZ" || key == "TZ" {
			if zoneName != "" && zoneName != name {
				return s, fmt.Errorf("%s contradicts the time zone %s: keep one of them", words[0], zoneName)
			}
			zoneName, words = name, words[1:]
		}
	}
	s.zone, err = Zone(zoneName)
	if err != nil {
		return s, err
	}
	s.text = "CRON_TZ=" + s.zone.String() + " " + strings.Join(words, " ")
	if len(words) > 0 && words[0] == "@every" {
		s.every, err = time.ParseDuration(strings.Join(words[1:], " "))
		if err != nil || s.every < time.Second || s.every%time.Second != 0 {
			return s, errors.New("@every needs a duration in hours, minutes and whole seconds, such as 90s, 1h30m or 24h")
		}
		return s, nil
	}
	s.fields, err = parseFields(words)
	if err != nil {
		return s, err
	}
	if s.fields.Next(time.Unix(0, 0).UTC()).IsZero() {
		return s, errors.New("this date never comes: check the day of the month and the month")
	}
	return s, nil
}

func parseFields(words []string) (*robfig.SpecSchedule, error) {
	parse := func(words []string) (*robfig.SpecSchedule, error) {
		parser := robfig.NewParser(robfig.Second | robfig.Minute | robfig.Hour | robfig.Dom | robfig.Month | robfig.Dow | robfig.Descriptor)
		parsed, err := parser.Parse("TZ=UTC " + strings.Join(words, " "))
		fields, _ := parsed.(*robfig.SpecSchedule)
		if err == nil && (fields == nil || min(fields.Second, fields.Minute, fields.Hour, fields.Dom, fields.Month, fields.Dow) == 0) {
			err = errors.New("it has no value")
		}
		return fields, err
	}
	switch {
	case len(words) == 1 && strings.HasPrefix(words[0], "@"):
		fields, err := parse(words)
		if err != nil {
			return nil, fmt.Errorf("%s is unknown: use @hourly, @daily, @weekly, @monthly, @yearly or @every DURATION", words[0])
		}
		return fields, nil
	case len(words) == 5:
		words = append([]string{"0"}, words...)
	case len(words) != 6:
		return nil, fmt.Errorf("it needs five fields, not %d: write MINUTE HOUR DAY MONTH WEEKDAY, such as \"30 2 * * *\"", len(words))
	}
	words[5] = sundayAsZero(words[5])
	fields, err := parse(words)
	if err == nil {
		return fields, nil
	}
	// The library's errors do not name the field, so each is parsed alone.
	for i, name := range []string{"second", "minute", "hour", "day of the month", "month", "day of the week"} {
		alone := slices.Repeat([]string{"*"}, len(words))
		alone[i] = words[i]
		if _, err := parse(alone); err != nil {
			return nil, fmt.Errorf("the %s %q is invalid: %w", name, words[i], err)
		}
	}
	return nil, err
}

// sundayAsZero rewrites the items in which Sunday ends the week, as 7 or sun. crontab accepts them, and the library
// does not.
func sundayAsZero(field string) string {
	const sunday = 7
	days := []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}
	number := func(text string) int {
		if n, err := strconv.Atoi(text); err == nil {
			return n
		}
		return slices.Index(days, strings.ToLower(text))
	}
	items := strings.Split(field, ",")
	for i, item := range items {
		span, stepText, stepped := strings.Cut(item, "/")
		first, last, ranged := strings.Cut(span, "-")
		from, to, step := number(first), number(last), 1
		if !ranged {
			to = from
		} else if to == 0 && from > 0 {
			to = sunday
		}
		if stepped {
			step, _ = strconv.Atoi(stepText) // the library reports the error
		}
		if to != sunday || from < 0 || from > to || step < 1 {
			continue
		}
		var list []string
		for day := from; day <= to; day += min(step, sunday+1) {
			list = append(list, strconv.Itoa(day%sunday))
		}
		items[i] = strings.Join(list, ",")
	}
	return strings.Join(items, ",")
}

// Align returns t, or for @every the last multiple of the period up to t. Equal schedules that count from aligned times
// are due together.
func (s Schedule) Align(t time.Time) time.Time { return t.Truncate(s.every) }

// Next returns the first due time after a time, from which @every counts. It is zero if there is none in five years.
//
// A schedule that is due in every hour follows elapsed time. In any other, a time that daylight saving skips is due
// when the gap ends, and a time that it repeats is due only the first time.
func (s Schedule) Next(after time.Time) time.Time {
	after = after.Truncate(time.Second)
	if s.every > 0 {
		return after.Add(s.every).UTC()
	}
	const allHours = 1<<24 - 1
	fixed := s.fields.Hour&allHours != allHours
	// Each pass searches one period with a constant offset from UTC.
	for from := after.Add(time.Second).UTC(); ; {
		offset := s.offset(from)
		start, end := from.In(s.zone).ZoneBounds()
		if !end.IsZero() && !end.After(from) { // ZoneBounds omits the last day of a leap year
			end = from.Add(24 * time.Hour)
		}
		earliest := from.Add(offset)
		if fixed && !start.IsZero() {
			// The local time at which the previous period ended.
			reached := start.UTC().Add(s.offset(start.Add(-time.Second)))
			if reached.After(earliest) || from.Equal(start) {
				earliest = reached
			}
		}
		local := s.fields.Next(earliest.Add(-time.Second))
		due := local.Add(-offset)
		switch {
		case local.IsZero():
			return time.Time{}
		case due.Before(from): // in the gap before this period
			return from
		case end.IsZero() || due.Before(end):
			return due
		}
		from = end.UTC()
	}
}

func (s Schedule) offset(t time.Time) time.Duration {
	_, seconds := t.In(s.zone).Zone()
	return time.Duration(seconds) * time.Second
}

// Latest returns the newest due time after a time and up to now, or zero if there is none. Its cost hardly depends on
// the number of due times in between.
func (s Schedule) Latest(after, now time.Time) time.Time {
	latest := s.Next(after)
	if latest.IsZero() || latest.After(now) {
		return time.Time{}
	}
	if s.every > 0 {
		return latest.Add(now.Sub(latest).Truncate(s.every))
	}
	// Bisect: latest is due, and nothing is due after limit and up to now.
	for limit := now.Truncate(time.Second); limit.After(latest); {
		middle := latest.Add(limit.Sub(latest) / 2).Truncate(time.Second)
		if next := s.Next(middle); next.IsZero() || next.After(limit) {
			limit = middle
		} else {
			latest = next
		}
	}
	return latest
}
