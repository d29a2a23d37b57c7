package backups_test

import (
	"maps"
	"os/exec"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// labels returns a daily schedule and pairs of a label's suffix and its value.
func labels(pairs ...string) map[string]string {
	all := map[string]string{volumespec.BackupLabel: "0 3 * * *"}
	for i := 0; i < len(pairs); i += 2 {
		all[volumespec.BackupLabel+pairs[i]] = pairs[i+1]
	}
	return all
}

// wantError checks that err contains text, or is nil if that is empty.
func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		t.Errorf("error %v, want %q", err, text)
	}
}

func TestParseConfig(t *testing.T) {
	for name, tt := range map[string]struct {
		labels map[string]string
		mode   backups.Mode
		err    string
	}{
		"default":            {labels: labels(), mode: backups.Pause},
		"stop":               {labels: labels(".mode", "stop"), mode: backups.Stop},
		"hooks implied":      {labels: labels(".after", "true"), mode: backups.Hooks},
		"hooks with pause":   {labels: labels(".before", "sync", ".mode", "pause"), mode: backups.Pause},
		"dump with hooks":    {labels: labels(".dump", "cat x", ".before", "sync"), mode: backups.Dump},
		"no schedule":        {labels: map[string]string{backups.KeepLabel: "7d"}, err: "need the label skep.backup"},
		"bad schedule":       {labels: labels("", "daily at 3"), err: `label skep.backup="daily at 3"`},
		"never":              {labels: labels("", "0 3 30 2 *"), err: "label skep.backup="},
		"bad zone":           {labels: labels(".zone", "Mars/Base"), err: "Mars/Base"},
		"bad target":         {labels: labels(".to", "a/b"), err: "name of a backup target"},
		"bad mode":           {labels: labels(".mode", "freeze"), err: "pause, stop, hooks or dump"},
		"dump without label": {labels: labels(".mode", "dump"), err: "belong together"},
		"dump in other mode": {labels: labels(".mode", "stop", ".dump", "x"), err: "belong together"},
		"hooks without any":  {labels: labels(".mode", "hooks"), err: "needs the label"},
		"stop with hooks":    {labels: labels(".mode", "stop", ".after", "x"), err: "leaves no container"},
		"keep nothing":       {labels: labels(".keep", "0d"), err: "is not a number of hours"},
		"keep twice":         {labels: labels(".keep", "1d,2d"), err: "two numbers for d"},
		"two dumps":          {labels: labels(".dump", `[{"command":["a"]},{"command":["b"]}]`), err: "skep.backup.dump: it must be one command"},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := backups.ParseConfig(tt.labels)
			if wantError(t, err, tt.err); err == nil && c.Mode != tt.mode {
				t.Errorf("mode %s, want %s", c.Mode, tt.mode)
			}
		})
	}
}

func TestKeep(t *testing.T) {
	for want, given := range map[*map[string]int]map[string]string{
		{"daily": 7, "weekly": 4, "monthly": 6}: labels(),
		{"hourly": 24, "yearly": 2}:             labels(".keep", "24H, 2y"),
	} {
		if c, err := backups.ParseConfig(given); err != nil || !maps.Equal(c.Keep, *want) {
			t.Errorf("%v: %v, %v", given, c.Keep, err)
		}
	}
}

func FuzzParseConfig(f *testing.F) {
	f.Add("0 3 * * *", "24h,7d", "dump", "pg_dumpall")
	f.Add("@daily", "1y", "pause", `[{"command":["a"]}]`)
	f.Fuzz(func(t *testing.T, schedule, keep, mode, dump string) {
		c, err := backups.ParseConfig(labels("", schedule, ".keep", keep, ".mode", mode, ".dump", dump))
		if err == nil && (len(c.Keep) == 0 || c.Mode == backups.Dump && (len(c.Dump) != 1 || len(c.Dump[0].Command) == 0)) {
			t.Errorf("accepted %+v", c)
		}
	})
}

func TestFailedCommandInPipelineFailsTheDump(t *testing.T) {
	for script, want := range map[string]string{`echo 'a b' "$#" | cat`: "a b 0\n", "missing-program | cat": ""} {
		config, err := backups.ParseConfig(map[string]string{volumespec.BackupLabel: "@daily", volumespec.BackupDumpLabel: script})
		if err != nil {
			t.Fatal(err)
		}
		command := config.Dump[0].Command
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).Output(); string(out) != want || (err == nil) != (want != "") {
			t.Errorf("%s: %q, %v", script, out, err)
		}
	}
}
