package backups

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/cron"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// The settings of volumespec.BackupLabel, besides the commands.
const (
	ZoneLabel   = volumespec.BackupLabel + ".zone"
	TargetLabel = volumespec.BackupLabel + ".to"
	KeepLabel   = volumespec.BackupLabel + ".keep"
	ModeLabel   = volumespec.BackupLabel + ".mode"
	// TestIntervalLabel has the time between restore tests.
	TestIntervalLabel = volumespec.BackupTestLabel + "-interval"
)

// Mode is how a backup becomes consistent.
type Mode string

// The modes.
const (
	Pause Mode = "pause"
	Stop  Mode = "stop"
	Hooks Mode = "hooks"
	Dump  Mode = "dump"
)

const (
	defaultKeep = "7d,4w,6m"
	// defaultSchedule applies with --all, unless a label has another.
	defaultSchedule = "0 3 * * *"
	// DefaultPauseLimit bounds the pause of a backup that no label has asked for.
	DefaultPauseLimit = 30 * time.Second
)

// Config is what the labels of a service say about its backups.
type Config struct {
	Schedule cron.Schedule
	// Target is the name of a target; "" for the only one.
	Target string
	// Keep maps hourly, daily, weekly, monthly and yearly to the number of periods whose last backup is kept.
	Keep                      map[string]int
	Mode                      Mode
	Dump, Before, After, Test []containeropt.Hook
	// TestInterval is 0 for the default, which depends on the size.
	TestInterval time.Duration
}

// Labels returns those of a service's labels that configure backups.
func Labels(all map[string]string) map[string]string {
	labels := map[string]string{}
	for key, value := range all {
		if key == volumespec.BackupLabel || strings.HasPrefix(key, volumespec.BackupLabel+".") && key != volumespec.BeforeDeployLabel {
			labels[key] = value
		}
	}
	return labels
}

// ParseConfig reads the labels of a service that has at least one for backups.
func ParseConfig(labels map[string]string) (Config, error) {
	var c Config
	if _, set := labels[volumespec.BackupLabel]; !set {
		return c, fmt.Errorf("the labels %s.* need the label %[1]s, with a schedule such as \"0 3 * * *\"", volumespec.BackupLabel)
	}
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if err := c.set(key, labels[key], labels[ZoneLabel]); err != nil {
			return c, err
		}
	}
	if c.Keep == nil {
		c.Keep, _ = ParseKeep(defaultKeep) // it is valid
	}
	implied := Pause
	switch hooks := len(c.Before)+len(c.After) > 0; {
	case c.Dump != nil:
		implied = Dump
	case hooks:
		implied = Hooks
	}
	switch c.Mode = cmp.Or(c.Mode, implied); {
	case (c.Mode == Dump) != (c.Dump != nil):
		return c, fmt.Errorf("the mode dump and the label %s belong together: set both or neither", volumespec.BackupDumpLabel)
	case c.Mode == Hooks && implied != Hooks:
		return c, fmt.Errorf("the mode hooks needs the label %s or %s", volumespec.BackupBeforeLabel, volumespec.BackupAfterLabel)
	case c.Mode == Stop && implied == Hooks:
		return c, fmt.Errorf("the mode stop leaves no container for %s and %s: remove them", volumespec.BackupBeforeLabel,
			volumespec.BackupAfterLabel)
	}
	return c, nil
}

// CheckLabel checks one label by itself.
func CheckLabel(key, value string) error { return new(Config).set(key, value, "") }

func (c *Config) set(key, value, zone string) (err error) {
	switch key {
	case volumespec.BackupLabel:
		if value != volumespec.BackupOff {
			c.Schedule, err = cron.Parse(value, zone)
		}
	case IncludeLabel, ExcludeLabel:
		_, err = parsePaths(value)
	case ZoneLabel:
		_, err = cron.Zone(value)
	case TargetLabel:
		c.Target, err = strings.ToLower(value), CheckName(value)
	case KeepLabel:
		c.Keep, err = ParseKeep(value)
	case TestIntervalLabel:
		c.TestInterval, err = parseInterval(value)
	case ModeLabel:
		c.Mode = Mode(value)
		if !slices.Contains([]Mode{Pause, Stop, Hooks, Dump}, c.Mode) {
			err = errors.New("it must be pause, stop, hooks or dump")
		}
	case volumespec.BackupDumpLabel:
		c.Dump, err = oneCommand(value)
		for i := range c.Dump {
			c.Dump[i].Command = withPipefail(c.Dump[i].Command)
		}
	case volumespec.BackupTestLabel:
		c.Test, err = oneCommand(value)
	case volumespec.BackupBeforeLabel:
		c.Before, err = commands(value)
	case volumespec.BackupAfterLabel:
		c.After, err = commands(value)
	}
	switch {
	case err == nil:
		return nil
	case containeropt.HoldsHooks(key): // the value may have a password
		return fmt.Errorf("label %s: %w", key, err)
	default:
		return fmt.Errorf("label %s=%.80q: %w", key, value, err)
	}
}

// commands reads hooks. They run without a task of their own, so no consent could be checked for privileged ones.
func commands(value string) ([]containeropt.Hook, error) {
	list, err := containeropt.ReadHooks(value)
	if slices.ContainsFunc(list, func(h containeropt.Hook) bool { return h.Privileged }) {
		return nil, errors.New("the commands of backups cannot be privileged")
	}
	return list, err
}

func oneCommand(value string) ([]containeropt.Hook, error) {
	list, err := commands(value)
	if len(list) > 1 {
		return nil, errors.New("it must be one command")
	}
	return list, err
}

// pipefail runs the script $1 in the shell $0 with the option pipefail. Debian's sh may lack that, and bash then stands
// in.
const pipefail = `if (set -o pipefail) 2>/dev/null; then exec "$0" -o pipefail -c "$1"
elif command -v bash >/dev/null; then exec bash --posix -O xpg_echo -o pipefail -c "$1"
else exec "$0" -c "$1"; fi`

// withPipefail makes a shell command fail if any command of a pipeline does. Other commands are returned as they are.
func withPipefail(command []string) []string {
	isShellScript := len(command) == 3 && slices.Contains([]string{"sh", "ash", "dash", "bash"}, path.Base(command[0])) && command[1] == "-c"
	if !isShellScript || !strings.Contains(command[2], "|") {
		return command
	}
	return []string{command[0], "-c", pipefail, command[0], command[2]}
}

var keepPart = regexp.MustCompile(`^([1-9][0-9]{0,3})([hdwmy])$`)

// ParseKeep reads the value of KeepLabel.
func ParseKeep(value string) (map[string]int, error) {
	keep := map[string]int{}
	for part := range strings.SplitSeq(strings.ToLower(value), ",") {
		match := keepPart.FindStringSubmatch(strings.TrimSpace(part))
		if match == nil {
			return nil, fmt.Errorf("%.20q is not a number of hours, days, weeks, months or years: write a list such as 24h,7d,4w,6m,2y", part)
		}
		period := map[string]string{"h": "hourly", "d": "daily", "w": "weekly", "m": "monthly", "y": "yearly"}[match[2]]
		if keep[period] != 0 {
			return nil, fmt.Errorf("it has two numbers for %s", match[2])
		}
		keep[period], _ = strconv.Atoi(match[1]) // the pattern has checked it
	}
	return keep, nil
}

func parseInterval(value string) (time.Duration, error) {
	match := keepPart.FindStringSubmatch(strings.ToLower(value))
	if match == nil || match[2] == "y" {
		return 0, errors.New("it must be a number of hours, days, weeks or months, such as 12h, 1d, 2w or 3m")
	}
	const day = 24 * time.Hour
	count, _ := strconv.Atoi(match[1]) // the pattern has checked it
	unit := map[string]time.Duration{"h": time.Hour, "d": day, "w": 7 * day, "m": 30 * day}[match[2]]
	if count > int(maxTestInterval/unit) {
		return 0, errors.New("it must be at most ten years")
	}
	return time.Duration(count) * unit, nil
}
