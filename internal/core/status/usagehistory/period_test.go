package usagehistory_test

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/core/status/usagehistory"
)

func TestPeriod(t *testing.T) {
	t.Parallel()
	now := time.Date(2030, 1, 20, 8, 3, 30, 0, time.UTC)
	for ago, wantStep := range map[time.Duration]uint32{
		time.Second: 1, time.Hour: 1, 12 * time.Hour: 5, 24 * time.Hour: 10, usagehistory.Retention: 60, 10000 * time.Hour: 60,
	} {
		q, err := usagehistory.Period(now.Add(-ago), time.Time{}, now)
		if err != nil {
			t.Fatal(err)
		}
		first, end := usagehistory.Minute(now.Add(-min(ago, usagehistory.Retention))), q.GetStart()+int64(q.GetSteps()*q.GetStepMinutes())
		covers := q.GetStart() <= first && end > usagehistory.Minute(now)
		if !covers || q.GetStepMinutes() != wantStep || q.GetSteps() > usagehistory.MaxSteps {
			t.Errorf("the last %v: %v, want steps of %d minutes that cover them", ago, q, wantStep)
		}
	}
	longAgo := now.Add(-2 * usagehistory.Retention)
	for _, period := range [][2]time.Time{{now.Add(time.Hour), {}}, {now, now.Add(-time.Hour)}, {longAgo, longAgo}} {
		if q, err := usagehistory.Period(period[0], period[1], now); err == nil {
			t.Errorf("%v is accepted as %v", period, q)
		}
	}
}
