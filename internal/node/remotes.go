package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// The limit of a manager's weight, and the values of a successful and a failed attempt, as in SwarmKit.
const (
	weightLimit     = 256
	observedSuccess = 10
	observedFailure = -10
)

// remotes are the managers that this node knows, weighted by past successes and failures. They are kept
// in state.json.
type remotes struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	weights map[remote]float64
	// hints are manager addresses received from former managers since the last session message,
	// keyed by the sender's address. They are untrusted.
	hints map[string][]string
	// session is the manager of the agent's session, zero without one; answers is set once it has responded.
	session remote
	answers bool
	// failed are those that have failed since the last session, oldest first.
	failed []remote
}

// remote is one manager.
type remote struct {
	NodeID string `json:"node_id"`
	Addr   string `json:"addr"`
}

// openRemotes reads the list of managers in a swarm directory. If the list is missing or damaged, it starts with
// joined, the manager that the node joined through; the first session supplies the others.
func openRemotes(dir, joined string, log *slog.Logger) *remotes {
	r := &remotes{path: filepath.Join(dir, "state.json"), log: log, weights: map[remote]float64{}, hints: map[string][]string{}}
	var known []remote
	data, err := os.ReadFile(r.path)
	if err == nil {
		err = json.Unmarshal(data, &known)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the list of managers", slog.String("file", r.path), slog.Any("error", err))
		known = nil
	}
	for _, k := range known {
		if k.Addr != "" {
			r.weights[k] = 0
		}
	}
	if len(r.weights) == 0 && joined != "" {
		r.weights[remote{Addr: joined}] = 0
	}
	return r
}

// forgetRemotes deletes the managers of a swarm directory.
func forgetRemotes(dir string) error {
	if err := os.Remove(filepath.Join(dir, "state.json")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget managers: %w", err)
	}
	return nil
}

// add makes a manager known.
func (r *remotes) add(addr string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.weights[remote{Addr: addr}] = observedSuccess
}

// prefer records and persists a manager's new address, and makes it the next one to try.
func (r *remotes) prefer(manager remote) {
	r.mu.Lock()
	maps.DeleteFunc(r.weights, func(k remote, _ float64) bool { return k.NodeID == manager.NodeID })
	r.failed = r.sorted()
	r.weights[manager] = observedSuccess
	list := r.sorted()
	r.mu.Unlock()
	r.save(list)
}

// maxHints bounds the addresses that one former manager can give; more are dropped.
const maxHints = 16

// addHints replaces the addresses that a former manager gave. It drops what is not an address, is
// known, or is this node's own, and reports whether there was a new one.
func (r *remotes) addHints(from string, addrs []string, self string) (news bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	listed, known := map[string]bool{}, map[string]bool{}
	for k := range r.weights {
		listed[k.Addr] = true
	}
	if !listed[from] {
		return false // a session listed others meanwhile
	}
	for _, others := range r.hints {
		for _, addr := range others {
			known[addr] = true
		}
	}
	var next []string
	for _, addr := range addrs {
		if len(next) == maxHints {
			break
		}
		if addr == self || listed[addr] || slices.Contains(next, addr) || !reachable(addr) {
			continue
		}
		next = append(next, addr)
		news = news || !known[addr]
	}
	delete(r.hints, from)
	if len(next) > 0 {
		r.hints[from] = next
	}
	return news
}

// reachable reports whether addr is a plausible manager address of the form HOST:PORT.
func reachable(addr string) bool {
	if host := hostOf(addr); isHostName(host) && strings.Contains(host, ".") {
		return portNumber(addr) != 0
	}
	a, err := netip.ParseAddrPort(addr)
	return err == nil && a.Port() != 0 && !a.Addr().IsUnspecified() && !a.Addr().IsMulticast()
}

// hasHints reports whether a former manager named others since the last session message.
func (r *remotes) hasHints() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.hints) > 0
}

// replace sets the known managers to those that a session message lists.
func (r *remotes) replace(managers []*api.WeightedPeer) {
	if len(managers) == 0 {
		return
	}
	r.mu.Lock()
	next := make(map[remote]float64, len(managers))
	changed := len(managers) != len(r.weights)
	for _, m := range managers {
		k := remote{NodeID: m.GetPeer().GetNodeId(), Addr: m.GetPeer().GetAddr()}
		old, known := r.weights[k]
		changed = changed || !known
		next[k] = blend(old, float64(m.GetWeight()))
	}
	r.weights = next
	clear(r.hints)
	r.failed = nil
	r.answers = r.session != remote{}
	list := r.sorted()
	r.mu.Unlock()
	if changed {
		r.save(list)
	}
}

func (r *remotes) save(list []remote) {
	data, err := json.Marshal(list)
	if err == nil {
		err = atomicfile.Write(r.path, data, 0o600)
	}
	if err != nil {
		r.log.Warn("cannot write the list of managers", slog.Any("error", err))
	}
}

// sorted returns the managers in a fixed order. Callers hold mu.
func (r *remotes) sorted() []remote {
	var list []remote
	for k := range r.weights {
		list = append(list, k)
	}
	slices.SortFunc(list, func(a, b remote) int {
		if a.Addr < b.Addr || (a.Addr == b.Addr && a.NodeID < b.NodeID) {
			return -1
		}
		return 1
	})
	return list
}

// list returns the managers in a fixed order, without the hints.
func (r *remotes) list() []remote {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sorted()
}

// others returns all managers except the one at the address self.
func (r *remotes) others(self string) []remote {
	return slices.DeleteFunc(r.list(), func(k remote) bool { return k.Addr == self })
}

// setSession records the manager that the agent requests a session from; zero means that the session has ended.
func (r *remotes) setSession(k remote) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.session, r.answers = k, false
}

// pick chooses a manager that is not at an excluded address: the one that serves the session, as it is known to be
// alive, or else one by weight. A hint weighs as much as a failing manager, once for each former manager that sent
// it, so no sender can keep this node from trying another sender's hints.
func (r *remotes) pick(exclude ...string) (remote, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.answers && !slices.Contains(exclude, r.session.Addr) {
		return r.session, true
	}
	list := r.sorted()
	for _, from := range slices.Sorted(maps.Keys(r.hints)) {
		for _, addr := range r.hints[from] {
			list = append(list, remote{Addr: addr})
		}
	}
	list = slices.DeleteFunc(list, func(k remote) bool { return slices.Contains(exclude, k.Addr) })
	if len(list) == 0 {
		return remote{}, false
	}
	list = r.untried(list)
	total := 0.0
	for _, k := range list {
		total += chance(r.weights[k])
	}
	at := rand.Float64() * total
	for _, k := range list {
		if at -= chance(r.weights[k]); at <= 0 {
			return k, true
		}
	}
	return list[len(list)-1], true
}

// untried returns the managers in list that have not failed since the last session or, if all have, the one that failed
// first. An attempt at a dead manager takes seconds, and after a few of them the leader declares this node down.
// Callers hold mu.
func (r *remotes) untried(list []remote) []remote {
	for len(r.failed) > 0 {
		if rest := slices.DeleteFunc(slices.Clone(list), func(k remote) bool { return slices.Contains(r.failed, k) }); len(rest) > 0 {
			return rest
		}
		r.failed = r.failed[1:]
	}
	return list
}

// fail notes that talking to a manager failed.
func (r *remotes) fail(k remote) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.failed, k) {
		r.failed = append(r.failed, k)
	}
	if old, known := r.weights[k]; known {
		r.weights[k] = blend(old, observedFailure)
	}
}

func chance(weight float64) float64 { return max(weight, 0) + 0.001 }

func blend(old, seen float64) float64 {
	clip := func(f float64) float64 { return min(max(f, -weightLimit), weightLimit) }
	return math.Ceil(clip(0.5*clip(seen) + 0.5*old))
}
