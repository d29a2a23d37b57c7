package workload

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
)

// The task labels of canary and blue/green releases. Their value is "true".
const (
	// CanaryTaskLabel marks a task of a new revision that runs beside the old task of its slot until it is promoted.
	CanaryTaskLabel = "skep.canary-task"
	// InactiveLabel marks a task that runs without traffic: the new set before a blue/green switch, and the old one after.
	// The key is stored, and older nodes read it. It is unrelated to the standby copies of volumes.
	InactiveLabel = "skep.standby"
)

// IsCanary reports whether a task has CanaryTaskLabel.
func IsCanary(t *api.Task) bool { return t.GetAnnotations().GetLabels()[CanaryTaskLabel] != "" }

// Inactive reports whether a task has InactiveLabel.
func Inactive(t *api.Task) bool { return t.GetAnnotations().GetLabels()[InactiveLabel] != "" }

// Canary is the value of CanaryLabel. Exactly one of Tasks, Percent and All is set.
type Canary struct {
	// Tasks is the number of canaries, and Percent their number relative to the replicas.
	Tasks, Percent int
	// All selects a blue/green release: a full set without traffic.
	All bool
	// Promote is the time after which ready canaries are promoted; zero means only by `skep promote`.
	Promote time.Duration
	// Share is the percentage of the router's requests that the canaries get; zero means by the number of tasks.
	Share int
}

// Of returns the number of canaries for a number of replicas.
func (c Canary) Of(replicas int) int {
	if c.All {
		return replicas
	}
	return min(replicas, max(c.Tasks, (replicas*c.Percent+99)/100))
}

// CanaryOf returns the canary settings of a service. ok is false if it has none, or invalid ones.
func CanaryOf(service *api.Annotations) (c Canary, ok bool) {
	value, set := service.GetLabels()[CanaryLabel]
	if !set {
		return Canary{}, false
	}
	c, err := ParseCanary(value)
	return c, err == nil
}

// ParseCanary reads the value of CanaryLabel.
func ParseCanary(value string) (Canary, error) {
	var c Canary
	parts := strings.Split(value, ",")
	err := c.setSize(strings.TrimSpace(parts[0]))
	for _, part := range parts[1:] {
		if err == nil {
			err = c.setOption(strings.TrimSpace(part))
		}
	}
	if err != nil {
		return Canary{}, fmt.Errorf("label %s=%s: %w", CanaryLabel, value, err)
	}
	return c, nil
}

func (c *Canary) setSize(text string) error {
	n, _ := strconv.ParseUint(text, 10, 16) // after an error, zero or the maximum
	switch {
	case strings.EqualFold(text, "all"):
		c.All = true
	case percentage(text) > 0:
		c.Percent = percentage(text)
	case n > 0:
		c.Tasks = int(n)
	default:
		return fmt.Errorf("%q is not a number of canaries: begin with a number such as 1, a percentage such as 25%%, or all", text)
	}
	return nil
}

func (c *Canary) setOption(text string) error {
	key, value, _ := strings.Cut(text, "=")
	switch key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value); {
	case key == "promote" && c.Promote != 0, key == "share" && c.Share != 0:
		return errors.New(key + " is set twice")
	case key == "promote":
		c.Promote, _ = time.ParseDuration(value)
		if c.Promote <= 0 {
			return fmt.Errorf("%s needs a time, such as promote=10m", text)
		}
	case key == "share" && c.All:
		return fmt.Errorf("%s contradicts all, whose new tasks get no traffic until they are promoted", text)
	case key == "share":
		c.Share = percentage(value)
		if c.Share == 0 || c.Share == 100 {
			return fmt.Errorf("%s needs a whole percentage from 1%% to 99%%, such as share=5%%", text)
		}
	default:
		return fmt.Errorf("%q is unknown: the options are promote=TIME and share=PERCENT", text)
	}
	return nil
}

// percentage returns the number in a text from "1%" to "100%", and otherwise zero.
func percentage(text string) int {
	digits, ok := strings.CutSuffix(text, "%")
	n, err := strconv.ParseUint(strings.TrimSpace(digits), 10, 8)
	if !ok || err != nil || n > 100 {
		return 0
	}
	return int(n)
}
