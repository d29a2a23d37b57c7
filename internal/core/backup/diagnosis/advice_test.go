package diagnosis

import (
	"strings"
	"testing"
	"time"
)

// The advice names what a person can type, and never what would destroy more than is lost.
func TestAdvise(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	later, before := now.Add(time.Hour), now.Add(-time.Hour)
	three := &Log{
		RaftID: "1", Members: []Member{
			{RaftID: "1", Addr: "10.0.0.1:2377"}, {RaftID: "2", Addr: "10.0.0.2:2377"}, {RaftID: "3", Addr: "10.0.0.3:2377"},
		},
	}
	manager := Facts{Dir: "/d", InSwarm: true, Manager: true, Addr: "10.0.0.1:2377", NotAfter: later, Running: true}
	with := func(f Facts, edit func(*Facts)) Facts {
		edit(&f)
		return f
	}
	for _, tt := range []struct {
		name  string
		facts Facts
		want  []string
		never []string
	}{
		{
			"no swarm",
			Facts{Dir: "/d"},
			[]string{"skep up", "skep up --join", "skep backup restore"},
			[]string{"leave", "recover-quorum"},
		},
		{
			"damaged",
			Facts{Dir: "/d", Damage: []string{"no key"}},
			[]string{"skep backup restore", "skep nodes leave --force"},
			[]string{"recover-quorum"},
		},
		{
			"one of three", with(manager, func(f *Facts) { f.Log = three }),
			[]string{"2 of 3", "10.0.0.2:2377, 10.0.0.3:2377", "recover-quorum --advertise-addr 10.0.0.1", "backup create --stale"},
			[]string{"unlock", "skep daemon"},
		},
		{"not running", with(manager, func(f *Facts) { f.Log, f.Running = three, false }), []string{"skep daemon --data-root /d"}, nil},
		{
			"locked", with(manager, func(f *Facts) { f.Log, f.Locked = &Log{RaftID: "1", Voters: 5}, true }),
			[]string{"skep unlock", "skep recover --unlock-key - /d", "3 of 5"},
			nil,
		},
		{
			"opened", with(manager, func(f *Facts) { f.Log, f.Locked, f.Opened = three, true, true }),
			[]string{"skep unlock"},
			[]string{"skep recover"},
		},
		{
			"alone", with(manager, func(f *Facts) { f.Log = &Log{RaftID: "1", Voters: 1} }), []string{"only manager"}, []string{"recover-quorum"},
		},
		{
			"alone, expired", with(manager, func(f *Facts) { f.Log, f.NotAfter = &Log{RaftID: "1", Voters: 1}, before }),
			[]string{"new certificate"},
			[]string{"recover-quorum"},
		},
		{
			"one of three, expired", with(manager, func(f *Facts) { f.Log, f.NotAfter = three, before }),
			[]string{"expired", "2 of 3", "rejoin it automatically", "recover-quorum"},
			[]string{"never start again"},
		},
		{
			"lost its end", with(manager, func(f *Facts) {
				f.Log = &Log{RaftID: "1", Members: three.Members, Last: 70, Acknowledged: 100, Lost: true}
			}),
			[]string{"70 of at least 100", "start the others, at 10.0.0.2:2377", "highest last entry", "recover-quorum"},
			[]string{"backup create"},
		},
		{"no snapshot yet", with(manager, func(f *Facts) { f.Log = &Log{RaftID: "1"} }), []string{"more than half"}, nil},
		{"no log", manager, []string{"skep backup restore"}, []string{"recover-quorum"}},
		{"worker", Facts{InSwarm: true, NotAfter: later, Running: true}, []string{"reconnects automatically"}, []string{"docker", "force"}},
		{
			"worker, expired",
			Facts{InSwarm: true, NotAfter: before, Running: true},
			[]string{"reconnects automatically", "skep nodes leave --force"},
			[]string{"recover-quorum"},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var all strings.Builder
			for _, a := range Advise(tt.facts, now) {
				all.WriteString(a.Text + "\n" + strings.Join(a.Commands, "\n") + "\n")
			}
			for _, w := range tt.want {
				if !strings.Contains(all.String(), w) {
					t.Errorf("no %q in\n%s", w, all.String())
				}
			}
			for _, n := range tt.never {
				if strings.Contains(all.String(), n) {
					t.Errorf("%q in\n%s", n, all.String())
				}
			}
		})
	}
}
