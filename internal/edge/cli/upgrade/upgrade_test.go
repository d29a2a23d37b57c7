package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	_ "github.com/skep-dev/skep/internal/sim/golden" // defines -update for `go test ./internal/edge/cli/... -update`
)

const old, target = "1.2.0", "1.3.0"

// nodes reads words such as m1:leader,new. A node is given, old and working by default, and a manager if it begins with m.
func nodes(text string) (list []Node) {
	for word := range strings.FieldsSeq(text) {
		name, flags, _ := strings.Cut(word, ":")
		has := func(flag string) bool { return strings.Contains(","+flags+",", ","+flag+",") }
		n := Node{
			ID: name, Name: name, Host: "ssh://" + name, Version: old, Manager: name[0] == 'm', Leader: has("leader"), Engine: has("docker"),
			Ready: !has("down"), Reachable: name[0] == 'm' && !has("down") && !has("unreachable"),
		}
		for flag, version := range map[string]string{
			"new": target, "dev": target + "-dev", "newer": "1.10.0", "older": "1.1.0", "docker": "20.10.24",
		} {
			if has(flag) {
				n.Version = version
			}
		}
		n.Registered = n.Version
		if has("stale") {
			n.Registered = old
		}
		if has("faulty") {
			n.StartFault = "no runtime"
		}
		if has("omitted") {
			n.Host = ""
		}
		list = append(list, n)
	}
	return list
}

func TestPlan(t *testing.T) {
	for swarm, want := range map[string]string{
		"w2 m1:leader w1 m3 m2":                          "upgrade m2, upgrade m3, upgrade m1, upgrade w1, upgrade w2",
		"m1:leader m2:new w1:dev":                        "upgrade m1, upgrade w1, skip m2",
		"m1:leader,newer w1:docker":                      "skip m1, skip w1",
		"m1:omitted w1 w2:omitted,new w3:omitted,docker": "upgrade w1, omit m1",
	} {
		var got []string
		for _, s := range Plan(target, nodes(swarm)) {
			got = append(got, string(s.Action)+" "+s.Name)
		}
		if diff := cmp.Diff(want, strings.Join(got, ", ")); diff != "" {
			t.Errorf("%s: %s", swarm, diff)
		}
	}
}

func TestNext(t *testing.T) {
	web := func(before, now string) func(*View) {
		return func(v *View) { v.Before, v.Services = []Service{{"s", "web", before}}, []Service{{"s", "web", now}} }
	}
	const three = "m1:leader m2:new m3"
	for _, c := range []struct {
		name, swarm, last string
		edit              func(*View)
		// want is the node to upgrade, "done", or a part of the reason to wait.
		want string
		wait bool
	}{
		{name: "start", swarm: "m1:leader m2 m3 w1", want: "m2"},
		{name: "resumed", swarm: three, want: "m3"},
		{name: "new leader", swarm: "m1 m2:new m3:leader", last: "m2", want: "m1"},
		{name: "end", swarm: "m1:leader,new w1:omitted,down w2:docker,down", last: "m1", want: "done"},
		{name: "installer changed nothing", swarm: "m1:leader m2 m3", last: "m2", want: "m2 still runs 1.2.0", wait: true},
		{name: "not back", swarm: "m1:leader,new w1:new,down w2", last: "w1", want: "w1 is not ready", wait: true},
		{name: "not back from an earlier run", swarm: "m1:leader,new w1:new,down w2", want: "w1 is not ready", wait: true},
		{name: "last one not back", swarm: "m1:leader,new w1:new,down", last: "w1", want: "w1 is not ready", wait: true},
		{name: "old session", swarm: "m1:leader m2:new,stale m3", last: "m2", want: "m2 has not registered", wait: true},
		{name: "not in Raft", swarm: "m1:leader m2:new,unreachable m3", last: "m2", want: "m2 is not reachable", wait: true},
		{name: "no leader", swarm: three, edit: func(v *View) { v.Fault = "no leader" }, want: "no leader", wait: true},
		{name: "two of three", swarm: "m1:leader m2 m3:omitted,down", want: "m2 would end the quorum", wait: true},
		{name: "three of four", swarm: "m1:leader m2 m3 m4:omitted,unreachable", want: "start or remove m4", wait: true},
		{name: "four of five", swarm: "m1:leader m2 m3 m4 m5:omitted,down", want: "m2"},
		{name: "manager without a vote", swarm: "m1:leader m2 m3 m4:omitted", edit: func(v *View) { v.Voters, v.Reachable = 3, 2 }, want: "quorum", wait: true},
		{name: "worker beside a lost manager", swarm: "m1:leader,new m2:new m3:omitted,down w1", want: "w1"},
		{name: "left behind by the migration", swarm: "m1:down m2:new,leader m3:new w1", want: "m1"},
		{name: "left behind, among five", swarm: "m1:leader,new m2:new m3:new m4:down m5:down", want: "m4"},
		{name: "unreachable before any upgrade", swarm: "m1:leader m2 m3:unreachable", want: "m3 is not reachable", wait: true},
		{name: "workers first", swarm: "m1:leader m2 m3 w1:new", want: "m2"},
		{name: "much older worker", swarm: "m1:leader,new w1:older", want: "w1"},
		{name: "one manager", swarm: "m1:leader", want: "m1"},
		{name: "two managers", swarm: "m1:leader m2", want: "m2"},
		{name: "service fails", swarm: three, last: "m2", edit: web("healthy", "degraded"), want: "web was healthy, and is now degraded", wait: true},
		{name: "service had failed", swarm: three, last: "m2", edit: web("down", "down"), want: "m3"},
		{name: "service has failed in an earlier run", swarm: three, edit: web("down", "down"), want: "--ignore-unhealthy", wait: true},
		{name: "failed service is accepted", swarm: three, edit: func(v *View) { web("down", "down")(v); v.IgnoreUnhealthy = true }, want: "m3"},
		{name: "service had failed before any upgrade", swarm: "m1:leader m2 m3", edit: web("down", "down"), want: "m2"},
		{name: "cannot start", swarm: "m1:leader m2:new,faulty m3", last: "m2", want: "m2 cannot start tasks: no runtime", wait: true},
		{name: "old node cannot start", swarm: "m1:leader m2:faulty m3", want: "m2"},
		{name: "service scales to zero", swarm: three, last: "m2", edit: web("healthy", "idle"), want: "m3"},
		{name: "service is removed", swarm: three, edit: func(v *View) { v.Before = []Service{{"s", "web", "healthy"}} }, want: "m3"},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := View{Target: target, Nodes: nodes(c.swarm), Last: c.last, Calm: SettleTime, Timeout: time.Minute}
			for _, n := range v.Nodes {
				if n.Manager {
					v.Voters++
				}
				if n.Reachable {
					v.Reachable++
				}
			}
			if c.edit != nil {
				c.edit(&v)
			}
			early := Next(v)
			v.Waited = v.Timeout
			late := Next(v)
			switch {
			case c.wait && (early.Verdict != Wait || late.Verdict != Stop || !strings.Contains(late.Reason, c.want)):
				t.Errorf("%+v, then %+v; want to wait and stop for %q", early, late, c.want)
			case !c.wait && (early != late || late.Node.Name != c.want && (late.Verdict != Done || c.want != "done")):
				t.Errorf("%+v, then %+v; want %s", early, late, c.want)
			}
			v.Calm = 0
			if !c.wait && (Next(v).Verdict == Wait) != (c.last != "") {
				t.Errorf("before the swarm has settled: %+v", Next(v))
			}
		})
	}
}

func TestFailedInstallerStops(t *testing.T) {
	for _, swarm := range []string{"w1:new", "w1:new w2"} {
		v := View{Target: target, Nodes: nodes(swarm), Last: "w1", InstallerFailed: true, Calm: SettleTime, Timeout: time.Minute}
		if d := Next(v); d.Verdict != Stop {
			t.Errorf("%s: %+v", swarm, d)
		}
	}
}

func TestCheckPath(t *testing.T) {
	for _, c := range []struct {
		swarm, target string
		isRefused     bool
	}{
		{"m1:leader m2 m3 w1", target, false},
		{"m1:leader w1:older", target, false},
		{"m1:leader,older", target, false},
		{"m1:leader,older w1:docker", target, false},
		{"m1:leader,older w1:older", target, true},
		{"m1:leader,older w1:new", target + "-dev", true},
		{"m1:leader m2:older,omitted m3", target, true},
		{"m1:leader,older m2:older m3:older", old, false},
		{"m1:leader,older m2:older m3:older", "1.2.1", false},
		{"m1:leader,new m2:new m3:older,down", target, false},
	} {
		if err := CheckPath(c.target, nodes(c.swarm)); (err != nil) != c.isRefused {
			t.Errorf("%s to %s: %v", c.swarm, c.target, err)
		}
	}
}

func TestDowngradeLimit(t *testing.T) {
	for _, c := range []struct{ swarm, target, want string }{
		{"m1:leader m2 m3 w1", target, "even if you leave one out. After that, the only way back"},
		{"m1:leader m2 m3:omitted", target + "-dev", "upgrade m3 too"},
		{"m1:leader,omitted w1", target, "you can downgrade"},
		{"m1:leader,older m2:older", old, "once all managers run it"},
	} {
		if got := DowngradeLimit(Plan(c.target, nodes(c.swarm)), c.target); !strings.Contains(got, c.want) {
			t.Errorf("%s to %s: %s", c.swarm, c.target, got)
		}
	}
}
