package cmdutil

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// ParseTimestamp turns a duration or an RFC 3339 time into seconds since 1970, as the API wants it.
func ParseTimestamp(flag, s string, now time.Time) (string, error) {
	if s == "" {
		return "", nil
	}
	if d, err := time.ParseDuration(s); err == nil {
		return unixSeconds(now.Add(-d)), nil
	}
	if number, isDays := strings.CutSuffix(s, "d"); isDays {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			return unixSeconds(now.Add(-time.Duration(days) * 24 * time.Hour)), nil
		}
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02"} {
		if t, err := time.ParseInLocation(layout, s, now.Location()); err == nil {
			return unixSeconds(t), nil
		}
	}
	if _, err := strconv.ParseFloat(s, 64); err == nil {
		return s, nil
	}
	return "", fmt.Errorf("%s %q is neither a duration like 10m nor a time like 2006-01-02T15:04:05Z", flag, s)
}

func unixSeconds(t time.Time) string { return fmt.Sprintf("%d.%09d", t.Unix(), t.Nanosecond()) }
