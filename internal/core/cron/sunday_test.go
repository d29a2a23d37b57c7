package cron

import (
	"strconv"
	"testing"
	"time"
)

func TestSundayIsAlsoSeven(t *testing.T) {
	for weekdays, want := range map[string]string{
		"7": "0", "5-7": "056", "3,7": "03", "sat-sun": "06", "MON-Sun": "0123456", "1-7/2": "0135", "2-7/2": "246", "0-7": "0123456",
		"sun-sun": "0", "sun-tue": "012", "*/2": "0246", "5-0": "056",
	} {
		s, err := Parse("0 0 * * "+weekdays, "")
		if err != nil {
			t.Fatalf("%s: %v", weekdays, err)
		}
		saturdayNoon, got := time.Date(2030, 1, 5, 12, 0, 0, 0, time.UTC), ""
		for at := s.Next(saturdayNoon); at.Before(saturdayNoon.AddDate(0, 0, 7)); at = s.Next(at) {
			got += strconv.Itoa(int(at.Weekday()))
		}
		if got != want {
			t.Errorf("%s is due on the days %s, want %s", weekdays, got, want)
		}
	}
}
