package unitfiles

import (
	"os/exec"
	"strings"
	"testing"
)

func TestUnits(t *testing.T) {
	c := Command{Executable: "/opt/skep", Args: []string{"daemon", "--label=a b", `--label=q"$%`}, DataRoot: "/srv/skep data"}
	text := Daemon("hive", c)
	for _, want := range []string{
		`ExecStart=/opt/skep daemon "--label=a b" "--label=q\"$$%%"`, `RequiresMountsFor="/srv/skep data"`,
		"Requires=hive-containers.service", "StartLimitIntervalSec=0", "Type=notify", "KillMode=process",
	} {
		if !strings.Contains(text, "\n"+want+"\n") {
			t.Errorf("want %s in\n%s", want, text)
		}
	}
	for _, text := range []string{text, ContainersOf("hive", c)} {
		if strings.Contains(text, "skep.service") || strings.Contains(text, "skep-containers") || strings.Contains(text, "/var/lib/skep") {
			t.Errorf("names of another unit in\n%s", text)
		}
	}
	if got := DropIn(c); !strings.Contains(got, "\nExecStart=\nExecStart=/opt/skep daemon ") {
		t.Errorf("a drop-in must clear the command that it replaces:\n%s", got)
	}
}

// TestNeedrestart evaluates the configuration as needrestart does: as Perl, with patterns for the names of units.
func TestNeedrestart(t *testing.T) {
	if _, err := exec.LookPath("perl"); err != nil {
		t.Skip("needs perl")
	}
	if Needrestart("skep") != needrestart {
		t.Errorf("`skep up` and the packages install different files:\n%s", Needrestart("skep"))
	}
	script := `use strict; my %nrconf = (override_rc => {qr(^dbus) => 0});` + "\n" + Needrestart("a.b") + `
		for my $unit (@ARGV) {
			print "$unit " if grep { $unit =~ /$_/ && !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}};
		}`
	out, err := exec.CommandContext(t.Context(), "perl", "-e", script,
		"a.b-containers.service", "a.b.service", "axb-containers.service", "dbus.service").CombinedOutput()
	if want := "a.b-containers.service dbus.service "; err != nil || string(out) != want {
		t.Errorf("exempt units: %q, %v; want %q", out, err, want)
	}
}
