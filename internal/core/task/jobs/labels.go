package jobs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/cron"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// The settings of workload.ScheduleLabel.
const (
	ZoneLabel    = workload.ScheduleLabel + ".zone"
	OverlapLabel = workload.ScheduleLabel + ".overlap"
	LateLabel    = workload.ScheduleLabel + ".late"
	TimeoutLabel = workload.ScheduleLabel + ".timeout"
)

// The values of OverlapLabel.
const (
	skip    = "skip"
	wait    = "wait"
	replace = "replace"
)

const defaultLate = time.Hour

// settings are the labels of a scheduled job.
type settings struct {
	// text identifies the schedule and its zone.
	text          string
	schedule      cron.Schedule
	overlap       string
	late, timeout time.Duration // a timeout of zero means none
}

// CheckLabel validates workload.ScheduleLabel or one of its settings.
func CheckLabel(key, value string) error {
	var err error
	switch key {
	case workload.ScheduleLabel:
		_, err = cron.Parse(value, "")
	case ZoneLabel:
		_, err = cron.Zone(value)
	case OverlapLabel:
		if !slices.Contains([]string{skip, wait, replace}, value) {
			return fmt.Errorf("label %s=%s must be skip, wait or replace", key, value)
		}
	default:
		if d, err := time.ParseDuration(value); err != nil || d < time.Second {
			return fmt.Errorf("label %s=%s must be a time of at least 1s, such as 30m", key, value)
		}
	}
	if err != nil {
		return fmt.Errorf("label %s=%s: %w", key, value, err)
	}
	return nil
}

// readSettings returns an error only for the schedule. An invalid setting has its default.
func readSettings(labels map[string]string) (settings, error) {
	duration := func(key string) time.Duration {
		d, _ := time.ParseDuration(labels[key]) // zero after an error
		return max(d, 0)
	}
	s := settings{
		text: strings.TrimSpace(labels[workload.ScheduleLabel] + " " + labels[ZoneLabel]), overlap: cmp.Or(labels[OverlapLabel], skip),
		late: cmp.Or(duration(LateLabel), defaultLate), timeout: duration(TimeoutLabel),
	}
	var err error
	s.schedule, err = cron.Parse(labels[workload.ScheduleLabel], labels[ZoneLabel])
	if err != nil {
		err = fmt.Errorf("label %s=%s: %w", workload.ScheduleLabel, labels[workload.ScheduleLabel], err)
	}
	return s, err
}

// Check refuses schedule labels that do not fit each other or their service.
func Check(spec *api.ServiceSpec) error {
	labels := spec.GetAnnotations().GetLabels()
	if _, scheduled := labels[workload.ScheduleLabel]; !scheduled {
		for _, key := range []string{ZoneLabel, OverlapLabel, LateLabel, TimeoutLabel} {
			if _, ok := labels[key]; ok {
				return fmt.Errorf("label %s has no effect without %s: add a schedule, or remove the label", key, workload.ScheduleLabel)
			}
		}
		return nil
	}
	if !model.IsJob(spec) {
		return fmt.Errorf("label %s is only for jobs: set the mode to replicated-job or global-job", workload.ScheduleLabel)
	}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if strings.HasPrefix(key, cronjobPrefix) {
			return fmt.Errorf("with the labels %s and %s, both Skep and swarm-cronjob would start it: remove the labels %s*",
				workload.ScheduleLabel, key, cronjobPrefix)
		}
	}
	_, err := readSettings(labels)
	return err
}

const cronjobPrefix = "swarm.cronjob."

// CronjobAdvice translates the labels of the add-on swarm-cronjob, which Skep does not obey. It returns "" for a
// service without them.
func CronjobAdvice(labels map[string]string) string {
	schedule := labels[cronjobPrefix+"schedule"]
	if schedule == "" || labels[cronjobPrefix+"enable"] == "false" {
		return ""
	}
	advice := fmt.Sprintf("Skep ignores the labels %s*. To have Skep run it, use the mode replicated-job with %s replicas "+
		"(global-job for a global service) and replace them with %s=%q",
		cronjobPrefix, cmp.Or(strings.TrimPrefix(labels[cronjobPrefix+"replicas"], "0"), "0"), workload.ScheduleLabel, schedule)
	if labels[cronjobPrefix+"skip-running"] != "true" {
		advice += " and " + OverlapLabel + "=" + replace
	}
	if !strings.Contains(schedule, "TZ=") {
		advice += ". Set " + ZoneLabel + " if swarm-cronjob does not run in UTC"
	}
	return advice
}
