package routes

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const maxRequests = 1_000_000

// RateLimit allows each client a number of requests in a period. The zero value means no limit.
type RateLimit struct {
	Requests uint32
	Period   time.Duration
	// Paths are those whose requests count; empty for all.
	Paths []string
}

// readRateLimit reads REQUESTS/PERIOD, where the period is a time or only its unit.
func readRateLimit(s *Spec, value string) error {
	number, per, _ := strings.Cut(value, "/")
	if len(per) == 1 {
		per = "1" + per
	}
	requests, err := strconv.ParseUint(number, 10, 32)
	period, ok := parsePeriod(per)
	if err != nil || requests == 0 || requests > maxRequests || !ok {
		return fmt.Errorf("%.40q must be 1 to %d requests in a period from 1s to 24h, such as 20/s, 100/m or 5/10m", value, maxRequests)
	}
	s.RateLimit.Requests, s.RateLimit.Period = uint32(requests), period
	return nil
}

func readDownloadPause(s *Spec, value string) error {
	pause, ok := parsePeriod(value)
	if !ok {
		return fmt.Errorf("%.40q must be a time from 1s to 24h, such as 30m", value)
	}
	s.DownloadPause = pause
	return nil
}

// parsePeriod reads a time from a second to a day.
func parsePeriod(text string) (time.Duration, bool) {
	d, err := time.ParseDuration(text)
	return d, err == nil && d >= time.Second && d <= 24*time.Hour
}
