package diagnosis

import (
	"fmt"
	"strings"
	"time"
)

// Advice is one recovery step, with the commands to run.
type Advice struct {
	Text     string   `json:"text"`
	Commands []string `json:"commands,omitempty"`
}

// Advise returns the recovery steps for a node, in the order to try them.
func Advise(f Facts, now time.Time) []Advice {
	switch {
	case !f.InSwarm && len(f.Damage) > 0:
		return []Advice{
			{
				Text:     "files of the swarm's state are missing or damaged: restore them from a copy of the disk, or restore a backup",
				Commands: []string{"skep backup restore -i KEY FILE"},
			},
			{
				Text:     "or have this node leave the swarm and join again",
				Commands: []string{"skep nodes leave --force", "skep up --join TOKEN MANAGER:2377"},
			},
		}
	case !f.InSwarm:
		return []Advice{{
			Text:     "this node is not in a swarm: create one, join one, or restore a backup",
			Commands: []string{"skep up", "skep up --join TOKEN MANAGER:2377", "skep backup restore -i KEY FILE"},
		}}
	}
	var list []Advice
	if !f.Running {
		list = append(list, Advice{Text: "start the daemon on this directory", Commands: []string{"skep daemon --data-root " + f.Dir}})
	}
	if f.Locked {
		list = append(list, Advice{
			Text:     "unlock it with the key that was valid when this node last ran; a key from a later rotation does not work",
			Commands: []string{"skep unlock"},
		})
		if !f.Opened {
			list = append(list, Advice{
				Text:     "show the managers and the state that are locked",
				Commands: []string{"skep recover --unlock-key - " + f.Dir},
			})
		}
	}
	if !f.Manager {
		return append(list, worker(f, now)...)
	}
	return append(list, manager(f, now)...)
}

func worker(f Facts, now time.Time) []Advice {
	if now.After(f.NotAfter) {
		return []Advice{{
			Text: "its certificate has expired: it reconnects automatically once a known manager is available. If `skep status` " +
				"says that the swarm refuses it, have it leave and join again",
			Commands: []string{"skep nodes leave --force", "skep up --join TOKEN MANAGER:2377"},
		}}
	}
	return []Advice{{Text: "a worker does not store the swarm's state: it reconnects automatically once a known manager is available"}}
}

func manager(f Facts, now time.Time) []Advice {
	force := Advice{
		Text: "if the other managers are permanently lost, continue with this node alone: it keeps what it had committed. " +
			"The others must never start again with their old state",
		Commands: []string{"skep nodes recover-quorum --advertise-addr " + host(f.Addr)},
	}
	if f.Log == nil {
		return []Advice{{
			Text:     "it has no raft log yet and gets one from another manager; if there is none, have it leave and restore a backup",
			Commands: []string{"skep nodes leave --force", "skep backup restore -i KEY FILE"},
		}}
	}
	if f.Log.Lost {
		force.Text = "if too many managers are permanently lost, run `skep recover` on each remaining one, " +
			"and continue alone with the one that has the highest last entry. Entries missing from its log are lost"
		return []Advice{
			{Text: fmt.Sprintf("it lost entries that it had acknowledged, and has %d of at least %d. Its log is moved aside; "+
				"it rejoins automatically as a new member when more than half of the managers run without it: start the others%s",
				f.Log.Last, f.Log.Acknowledged, at(f.Log))},
			force,
		}
	}
	backup := Advice{
		Text: "make a backup first; this works without a quorum", Commands: []string{"skep backup create --stale -r RECIPIENT -o swarm.backup"},
	}
	if now.After(f.NotAfter) {
		force.Text = "its certificate has expired: it gets a new one from a manager whose certificate is valid. If there is none, " +
			"continue alone with the manager that has the highest commit: the others rejoin it automatically and become managers again"
	}
	n := f.Log.Managers()
	switch {
	case n == 1:
		text := "it is the only manager: it becomes the leader as soon as it starts"
		if now.After(f.NotAfter) {
			text += ", and issues itself a new certificate"
		}
		return []Advice{
			{Text: text + ". If it cannot listen because the host's address has changed, start the daemon with --advertise-addr NEW-ADDRESS"},
		}
	case n > 1:
		text := fmt.Sprintf("start the other managers: the swarm works when %d of %d run and reach each other", n/2+1, n)
		if others := addresses(f.Log); len(others) > 0 {
			text += ". The others are at " + strings.Join(others, ", ")
		}
		return []Advice{{Text: text}, backup, force}
	default:
		return []Advice{{Text: "start the other managers: the swarm works when more than half of them run and reach each other"}, backup, force}
	}
}

// at returns a message suffix that lists the other managers' addresses, or "" if none is known.
func at(l *Log) string {
	if others := addresses(l); len(others) > 0 {
		return ", at " + strings.Join(others, ", ")
	}
	return ""
}

// addresses returns the addresses of the other managers.
func addresses(l *Log) []string {
	var list []string
	for _, m := range l.Members {
		if m.RaftID != l.RaftID {
			list = append(list, m.Addr)
		}
	}
	return list
}

func host(addr string) string {
	if i := strings.LastIndexByte(addr, ':'); i > 0 {
		return addr[:i]
	}
	return "ADDRESS"
}
