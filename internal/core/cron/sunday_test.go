package cron

import (
	"testing"
	"time"
)

func TestSundayIsAlsoSeven(t *testing.T) {
	saturdayNoon := time.Date(2030, 1, 5, 12, 0, 0, 0, time.UTC)
	for _, weekdays := range []string{"7", "5-7", "3,7"} {
		s, err := Parse("0 0 * * "+weekdays, "")
		if err != nil || s.Next(saturdayNoon).Weekday() != time.Sunday {
			t.Errorf("%s: %v", weekdays, err)
		}
	}
}
