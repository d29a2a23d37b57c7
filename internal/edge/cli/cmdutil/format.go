package cmdutil

import (
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/health"
)

// Truncate shortens s to at most n characters.
func Truncate(s string, n int) string {
	r := []rune(s)
	if len(r) <= n {
		return s
	}
	return string(r[:max(0, n-1)]) + "…"
}

// ShortID truncates an id for display.
func ShortID(id string) string {
	if len(id) > 12 {
		return id[:12]
	}
	return id
}

// Ago formats the time elapsed since an event.
func Ago(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return strings.ToLower(units.HumanDuration(time.Since(t))) + " ago"
}

// TaskCount is the column RUNNING of a service.
func TaskCount(v *skepv1.ServiceOverview) string {
	switch h := v.GetHealth(); {
	case h == health.Failed, h == health.Complete && v.GetFailed() > 0:
		return health.Failed
	case h == health.Complete:
		return h
	}
	return fmt.Sprintf("%d/%d", v.GetRunning(), v.GetDesired())
}

// Prefixed returns s with a prefix, or nothing if s is empty.
func Prefixed(prefix, s string) string {
	if s == "" {
		return ""
	}
	return prefix + s
}

// OrDash returns text, or a dash for an empty table cell.
func OrDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// RouteTarget says where an HTTPS route leads, as in shop_web:8000.
func RouteTarget(r *skepv1.RouteInfo) string {
	if r.GetRedirect() != "" {
		return "redirect to " + r.GetRedirect()
	}
	if r.GetService() == "" {
		return "web UI"
	}
	var ports []string
	for _, port := range r.GetPorts() {
		ports = append(ports, fmt.Sprint(port))
	}
	return r.GetService() + Prefixed(":", strings.Join(ports, ","))
}

// ByteSize formats a size, or returns a dash for a negative one, which is unknown.
func ByteSize(bytes int64) string {
	if bytes < 0 {
		return "-"
	}
	return units.HumanSizeWithPrecision(float64(bytes), 3)
}
