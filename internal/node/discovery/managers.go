package discovery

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
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
)

// The limit of a manager's weight, and the values of a successful and a failed attempt, as in SwarmKit.
const (
	weightLimit     = 256
	observedSuccess = 10
	observedFailure = -10
)

// Managers are the managers that this node knows, weighted by past successes and failures. They are kept
// in state.json.
type Managers struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	weights map[Manager]float64
	// hints are manager addresses received from former managers since the last session message,
	// keyed by the sender's address. They are untrusted.
	hints map[string][]string
	// session is the manager of the agent's session, zero without one; answers is set once it has responded.
	session Manager
	answers bool
	// failed are those that have failed since the last session, oldest first.
	failed []Manager
}

// Manager is one manager.
type Manager struct {
	NodeID string `json:"node_id"`
	Addr   string `json:"addr"`
}

// Open reads the list of managers in a swarm directory. If the list is missing or damaged, it starts with
// joined, the manager that the node joined through; the first session supplies the others.
func Open(dir, joined string, log *slog.Logger) *Managers {
	m := &Managers{path: filepath.Join(dir, "state.json"), log: log, weights: map[Manager]float64{}, hints: map[string][]string{}}
	var known []Manager
	data, err := os.ReadFile(m.path)
	if err == nil {
		err = json.Unmarshal(data, &known)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the list of managers", slog.String("file", m.path), slog.Any("error", err))
		known = nil
	}
	for _, k := range known {
		if k.Addr != "" {
			m.weights[k] = 0
		}
	}
	if len(m.weights) == 0 && joined != "" {
		m.weights[Manager{Addr: joined}] = 0
	}
	return m
}

// Forget deletes the managers of a swarm directory.
func Forget(dir string) error {
	if err := os.Remove(filepath.Join(dir, "state.json")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("forget managers: %w", err)
	}
	return nil
}

// Add makes a manager known.
func (m *Managers) Add(addr string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.weights[Manager{Addr: addr}] = observedSuccess
}

// Prefer records and persists a manager's new address, and makes it the next one to try.
func (m *Managers) Prefer(manager Manager) {
	m.mu.Lock()
	maps.DeleteFunc(m.weights, func(k Manager, _ float64) bool { return k.NodeID == manager.NodeID })
	m.failed = m.sorted()
	m.weights[manager] = observedSuccess
	list := m.sorted()
	m.mu.Unlock()
	m.save(list)
}

// MaxHints bounds the addresses that one former manager can give; more are dropped.
const MaxHints = 16

// AddHints replaces the addresses that a former manager gave. It drops what is not an address, is
// known, or is this node's own, and reports whether there was a new one.
func (m *Managers) AddHints(from string, addrs []string, self string) (news bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	listed, known := map[string]bool{}, map[string]bool{}
	for k := range m.weights {
		listed[k.Addr] = true
	}
	if !listed[from] {
		return false // a session listed others meanwhile
	}
	for _, others := range m.hints {
		for _, addr := range others {
			known[addr] = true
		}
	}
	var next []string
	for _, addr := range addrs {
		if len(next) == MaxHints {
			break
		}
		if addr == self || listed[addr] || slices.Contains(next, addr) || !reachable(addr) {
			continue
		}
		next = append(next, addr)
		news = news || !known[addr]
	}
	delete(m.hints, from)
	if len(next) > 0 {
		m.hints[from] = next
	}
	return news
}

// reachable reports whether addr is a plausible manager address of the form HOST:PORT.
func reachable(addr string) bool {
	if host := address.Host(addr); address.IsHostName(host) && strings.Contains(host, ".") {
		return address.Port(addr) != 0
	}
	a, err := netip.ParseAddrPort(addr)
	return err == nil && a.Port() != 0 && !a.Addr().IsUnspecified() && !a.Addr().IsMulticast()
}

// Hints returns the addresses that former managers have named since the last session message, by the sender's address.
func (m *Managers) Hints() map[string][]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.hints)
}

// Replace sets the known managers to those that a session message lists.
func (m *Managers) Replace(managers []*api.WeightedPeer) {
	if len(managers) == 0 {
		return
	}
	m.mu.Lock()
	next := make(map[Manager]float64, len(managers))
	changed := len(managers) != len(m.weights)
	for _, p := range managers {
		k := Manager{NodeID: p.GetPeer().GetNodeId(), Addr: p.GetPeer().GetAddr()}
		old, known := m.weights[k]
		changed = changed || !known
		next[k] = blend(old, float64(p.GetWeight()))
	}
	m.weights = next
	clear(m.hints)
	m.failed = nil
	m.answers = m.session != Manager{}
	list := m.sorted()
	m.mu.Unlock()
	if changed {
		m.save(list)
	}
}

func (m *Managers) save(list []Manager) {
	data, err := json.Marshal(list)
	if err == nil {
		err = atomicfile.Write(m.path, data, 0o600)
	}
	if err != nil {
		m.log.Warn("cannot write the list of managers", slog.Any("error", err))
	}
}

// sorted returns the managers in a fixed order. Callers hold mu.
func (m *Managers) sorted() []Manager {
	var list []Manager
	for k := range m.weights {
		list = append(list, k)
	}
	slices.SortFunc(list, func(a, b Manager) int {
		if a.Addr < b.Addr || (a.Addr == b.Addr && a.NodeID < b.NodeID) {
			return -1
		}
		return 1
	})
	return list
}

// List returns the managers in a fixed order, without the hints.
func (m *Managers) List() []Manager {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sorted()
}

// Others returns all managers except the one at the address self.
func (m *Managers) Others(self string) []Manager {
	return slices.DeleteFunc(m.List(), func(k Manager) bool { return k.Addr == self })
}

// SetSession records the manager that the agent requests a session from; zero means that the session has ended.
func (m *Managers) SetSession(k Manager) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.session, m.answers = k, false
}

// Pick chooses a manager that is not at an excluded address: the one that serves the session, as it is known to be
// alive, or else one by weight. A hint weighs as much as a failing manager, once for each former manager that sent
// it, so no sender can keep this node from trying another sender's hints.
func (m *Managers) Pick(exclude ...string) (Manager, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.answers && !slices.Contains(exclude, m.session.Addr) {
		return m.session, true
	}
	list := m.sorted()
	for _, from := range slices.Sorted(maps.Keys(m.hints)) {
		for _, addr := range m.hints[from] {
			list = append(list, Manager{Addr: addr})
		}
	}
	list = slices.DeleteFunc(list, func(k Manager) bool { return slices.Contains(exclude, k.Addr) })
	if len(list) == 0 {
		return Manager{}, false
	}
	list = m.untried(list)
	total := 0.0
	for _, k := range list {
		total += chance(m.weights[k])
	}
	at := rand.Float64() * total
	for _, k := range list {
		at -= chance(m.weights[k])
		if at <= 0 {
			return k, true
		}
	}
	return list[len(list)-1], true
}

// untried returns the managers in list that have not failed since the last session or, if all have, the one that failed
// first. An attempt at a dead manager takes seconds, and after a few of them the leader declares this node down.
// Callers hold mu.
func (m *Managers) untried(list []Manager) []Manager {
	for len(m.failed) > 0 {
		if rest := slices.DeleteFunc(slices.Clone(list), func(k Manager) bool { return slices.Contains(m.failed, k) }); len(rest) > 0 {
			return rest
		}
		m.failed = m.failed[1:]
	}
	return list
}

// Fail notes that talking to a manager failed.
func (m *Managers) Fail(k Manager) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Contains(m.failed, k) {
		m.failed = append(m.failed, k)
	}
	if old, known := m.weights[k]; known {
		m.weights[k] = blend(old, observedFailure)
	}
}

func chance(weight float64) float64 { return max(weight, 0) + 0.001 }

func blend(old, seen float64) float64 {
	clip := func(f float64) float64 { return min(max(f, -weightLimit), weightLimit) }
	return math.Ceil(clip(0.5*clip(seen) + 0.5*old))
}
