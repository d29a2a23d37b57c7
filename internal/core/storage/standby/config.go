package standby

import (
	"cmp"
	"time"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

const (
	minInterval, maxInterval = 5 * time.Second, 24 * time.Hour
	minPause, defaultPause   = 200 * time.Millisecond, 2 * time.Second
	// MaxPause is the highest limit for a pause.
	MaxPause = 30 * time.Second
	// A copy is stale after staleIntervals, but not before minStale, which outlasts an election or a daemon restart.
	staleIntervals = 3
	minStale       = 30 * time.Second
)

// Config is what the labels of a service ask for. The zero value means no standby.
type Config struct {
	// Interval is the time from the start of one round to that of the next.
	Interval time.Duration
	// Pause is for how long a round may pause the writers.
	Pause time.Duration
}

// StaleAfter returns the age at which a copy is a problem.
func (c Config) StaleAfter() time.Duration { return max(staleIntervals*c.Interval, minStale) }

// ConfigOf reads the labels of a service.
func ConfigOf(labels map[string]string) (Config, error) {
	if labels[volumespec.StandbyIntervalLabel] == "" {
		if labels[volumespec.StandbyPauseLabel] != "" {
			return Config{}, model.Invalidf("label %s needs the label %s: add that, as in %[2]s=1m",
				volumespec.StandbyPauseLabel, volumespec.StandbyIntervalLabel)
		}
		return Config{}, nil
	}
	interval, intervalErr := readDuration(volumespec.StandbyIntervalLabel, labels[volumespec.StandbyIntervalLabel])
	pause, pauseErr := readDuration(volumespec.StandbyPauseLabel, cmp.Or(labels[volumespec.StandbyPauseLabel], defaultPause.String()))
	if err := cmp.Or(intervalErr, pauseErr); err != nil {
		return Config{}, err
	}
	if pause > interval/2 {
		return Config{}, model.Invalidf("label %s must be at most half of %s, or the tasks could be paused most of the time",
			volumespec.StandbyPauseLabel, volumespec.StandbyIntervalLabel)
	}
	return Config{Interval: interval, Pause: pause}, nil
}

// CheckLabel checks the value of one label.
func CheckLabel(key, value string) error {
	_, err := readDuration(key, value)
	return err
}

func readDuration(key, value string) (time.Duration, error) {
	least, most, valid := minInterval, maxInterval, "from 5s to 24h, such as 1m"
	if key == volumespec.StandbyPauseLabel {
		least, most, valid = minPause, MaxPause, "from 200ms to 30s, such as 2s"
	}
	d, err := time.ParseDuration(value)
	if err != nil || d < least || d > most {
		return 0, model.Invalidf("label %s must be a duration %s, not %.40q", key, valid, value)
	}
	return d, nil
}
