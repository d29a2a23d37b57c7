package esp

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skep-dev/skep/core/netplan"
	"github.com/skep-dev/skep/platform/atomicfile"
	"github.com/skep-dev/skep/worker/dataplane/encrypt/esp/xfrm"
)

// memory is what a node remembers of its associations, beside the namespaces and as long as
// they last. A key is never used again from the first number on: an association that comes back
// goes on counting, and when the kernel has lost one, the node takes another epoch, from which
// other keys follow.
type memory struct {
	// Boot is the run of the kernel that this is about.
	Boot string
	// Epoch is the random number that managers are told.
	Epoch string
	// Local is the address that associations were made for.
	Local netip.Addr
	// Seen are those of them that are in the kernel or may come back, by saidText.
	Seen map[string]seen

	// changed are those of Seen that the file does not hold as they are; anew is set when it must
	// be written whole. Else it grows by what changed, which was appended so often since.
	changed  map[string]bool
	anew     bool
	appended int
	// lost is set when the epoch must change.
	lost bool
}

// seen is one association.
type seen struct {
	// Key is its key's fingerprint.
	Key        string
	Generation uint64
	// Gone is set for one that was removed, Counters is how far it had counted. Lost is set for
	// one that disappeared, which is not made again.
	Gone, Lost bool
	Counters   xfrm.Counters
	// Former are the fingerprints of keys that it had before, the newest of them last. How far it
	// had counted with these is not known any more.
	Former []string `json:",omitempty"`
}

// note is a change of Seen, as the file holds it: a line of its own after that of the whole.
type note struct {
	ID   string
	Seen *seen // nil for one that was forgotten
}

// sentMeanwhile is how far a sender's counter leaps when it comes back, for what it had sent
// between the last look at it and its removal.
const sentMeanwhile = 1 << 20

// formerKeys is how many former keys of an association are remembered. It has one more with each
// epoch of an end, and with each leader of another version that derives keys otherwise.
const formerKeys = 32

func saidText(id netplan.SAID) string { return fmt.Sprintf("%s %08x", id.Dst, id.SPI) }

func (m *Method) path() string { return filepath.Join(m.node.ExecDir, ".esp") }

// recover takes over what a former process left.
func (m *Method) recover() error {
	if !m.able {
		return nil
	}
	data, err := os.ReadFile(m.path())
	switch {
	case err == nil:
		*m.memory = decodeMemory(data)
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("read ESP state: %w", err)
	}
	if err := m.memory.begin(bootID()); err != nil {
		return err
	}
	local := m.memory.Local
	if !local.IsValid() {
		return m.save()
	}
	x, err := xfrm.Open(m.node.Namespace, local.Is6())
	if err != nil {
		return err
	}
	defer x.Close()
	have, err := x.Observe(map[netip.Addr]bool{local: true})
	if err != nil {
		return err
	}
	m.memory.found(have.SAs)
	return m.save()
}

// begin makes what was read fit for use in a run of the kernel: another run has no associations.
func (m *memory) begin(boot string) (err error) {
	if m.Boot != boot || m.Epoch == "" {
		*m = memory{Boot: boot, Local: m.Local}
		if m.Epoch, err = newEpoch(); err != nil {
			return err
		}
	}
	if m.anew = true; m.Seen == nil {
		m.Seen = map[string]seen{}
	}
	return nil
}

// found compares what is remembered with the associations that the kernel has.
func (m *memory) found(have map[netplan.SAID]netplan.SA) {
	there := map[string]bool{}
	for id, sa := range have {
		text := saidText(id)
		there[text] = true
		s, known := m.Seen[text]
		another := known && sa.Key != netplan.ESPKey{} && s.Key != fingerprint(sa.Key)
		if !known || s.Gone || s.Lost || another {
			m.made(sa)
		}
		m.lost = m.lost || another // neither that key nor the one remembered shall come back
	}
	for text := range m.Seen {
		if !there[text] {
			m.vanished(text)
		}
	}
}

// decodeMemory reads what a file holds. A torn file is none, and a torn last line as if it had not
// come: it is noted again what the kernel has.
func decodeMemory(data []byte) (m memory) {
	first := true
	for line := range bytes.Lines(data) {
		if first {
			if first = false; json.Unmarshal(line, &m) != nil {
				return memory{}
			}
			continue
		}
		var n note
		switch {
		case json.Unmarshal(line, &n) != nil:
			return m
		case n.Seen == nil:
			delete(m.Seen, n.ID)
		default:
			if m.Seen == nil {
				m.Seen = map[string]seen{}
			}
			m.Seen[n.ID] = *n.Seen
		}
	}
	return m
}

// note changes what is remembered of an association.
func (m *memory) note(text string, s seen) {
	m.Seen[text] = s
	m.touch(text)
}

// touch says that the file does not hold an association as it is.
func (m *memory) touch(text string) {
	if m.changed == nil {
		m.changed = map[string]bool{}
	}
	m.changed[text] = true
}

// made notes an association that was made.
func (m *memory) made(sa netplan.SA) {
	key := fingerprint(sa.Key)
	was, known := m.Seen[saidText(sa.SAID)]
	former := was.Former
	if known && was.Key != key && was.Key != fingerprint(netplan.ESPKey{}) {
		former = append(slices.Clone(former), was.Key)
		former = former[max(0, len(former)-formerKeys):]
	}
	m.note(saidText(sa.SAID), seen{Key: key, Generation: sa.Generation, Former: former})
}

// told completes what is known of those that were found in the kernel and are wanted: the kernel
// does not tell their generation, and not everybody their key.
func (m *memory) told(want, have map[netplan.SAID]netplan.SA) {
	for id, sa := range want {
		is, there := have[id]
		s, known := m.Seen[saidText(id)]
		if there && known && s.Generation == 0 && !s.Gone && !s.Lost && is.Src == sa.Src && (is.Key == sa.Key || is.Key == netplan.ESPKey{}) {
			m.made(sa)
		}
	}
}

// removed notes one that was removed, and how far it had counted.
func (m *memory) removed(sa netplan.SA, c xfrm.Counters) {
	text := saidText(sa.SAID)
	s, known := m.Seen[text]
	switch {
	case !known:
		s = seen{Key: fingerprint(sa.Key), Generation: sa.Generation, Gone: true, Counters: c}
	case s.Key == fingerprint(sa.Key) || sa.Key == netplan.ESPKey{}:
		s.Gone, s.Counters = true, c
	case !s.Gone: // somebody put another one in its place
		s.Lost, m.lost = true, true
	}
	m.note(text, s)
}

// vanished notes that the kernel has an association no more, by saidText: if nobody removed it on
// purpose, how far it had counted is lost.
func (m *memory) vanished(text string) {
	if s, known := m.Seen[text]; known && !s.Gone && !s.Lost {
		s.Lost, m.lost = true, true
		m.note(text, s)
	}
}

// counters returns from where an association goes on counting that is to be made, and whether
// it may be: not when the kernel had it and has lost it, nor with a key that it had before its
// last one.
func (m *memory) counters(sa netplan.SA) (xfrm.Counters, bool) {
	text := saidText(sa.SAID)
	s, known := m.Seen[text]
	switch {
	case known && s.Key != fingerprint(sa.Key) && slices.Contains(s.Former, fingerprint(sa.Key)):
		if !s.Lost { // other keys are asked for once
			s.Lost, m.lost = true, true
			m.note(text, s)
		}
		return xfrm.Counters{}, false
	case !known || s.Key != fingerprint(sa.Key):
		return xfrm.Counters{}, true
	case s.Lost:
		return xfrm.Counters{}, false
	case s.Gone:
		c := s.Counters
		if c.OSeq != 0 || c.OSeqHi != 0 {
			if c.OSeq += sentMeanwhile; c.OSeq < sentMeanwhile {
				c.OSeqHi++
			}
		}
		return c, true
	}
	m.vanished(text)
	return xfrm.Counters{}, false
}

// forget drops what cannot come back: what is not in the kernel and older than all keys that
// managers tell of. One of which no manager has told yet is none of these.
func (m *memory) forget(want, have map[netplan.SAID]netplan.SA) {
	if len(want) == 0 {
		return
	}
	oldest := ^uint64(0)
	for _, sa := range want {
		oldest = min(oldest, sa.Generation)
	}
	here := map[string]bool{}
	for id := range have {
		here[saidText(id)] = true
	}
	for id := range want {
		here[saidText(id)] = true
	}
	for text, s := range m.Seen {
		if !here[text] && s.Generation != 0 && s.Generation < oldest {
			delete(m.Seen, text)
			m.touch(text)
		}
	}
}

// save takes another epoch where that is due, and writes what changed.
func (m *Method) save() error {
	if m.memory.lost {
		epoch, err := newEpoch()
		if err != nil {
			return err
		}
		m.memory.Epoch, m.memory.lost, m.memory.anew = epoch, false, true
		m.node.Log.Warn("the kernel has lost ESP associations: asking managers for other keys")
		m.node.Relabel()
	}
	return m.memory.write(m.path())
}

// write brings the file up to date.
func (m *memory) write(path string) (err error) {
	switch {
	case m.anew || m.appended > len(m.Seen)+256:
		if err = m.rewrite(path); err == nil {
			m.anew, m.appended = false, 0
		}
	case len(m.changed) > 0:
		if err = m.append(path); err == nil {
			m.appended += len(m.changed)
		}
	}
	if err != nil {
		m.anew = true
		return fmt.Errorf("write ESP state: %w", err)
	}
	clear(m.changed)
	return nil
}

// rewrite writes all of it.
func (m *memory) rewrite(path string) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, append(data, '\n'), 0o600)
}

// append adds what changed to a file that was written whole.
func (m *memory) append(path string) error {
	var lines []byte
	for _, text := range slices.Sorted(maps.Keys(m.changed)) {
		n := note{ID: text}
		if s, known := m.Seen[text]; known {
			n.Seen = &s
		}
		line, err := json.Marshal(n)
		if err != nil {
			return err
		}
		lines = append(append(lines, line...), '\n')
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(lines)
	return errors.Join(err, f.Close())
}

// removeFile removes what is remembered.
func (m *Method) removeFile() error {
	if err := os.Remove(m.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove ESP state: %w", err)
	}
	return nil
}

// fingerprint names a key without telling it.
func fingerprint(k netplan.ESPKey) string {
	sum := sha256.Sum256(k[:])
	return hex.EncodeToString(sum[:16])
}

// newEpoch makes the random number from which the node's keys follow.
func newEpoch() (string, error) {
	var b [16]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", fmt.Errorf("make epoch: %w", err)
	}
	return hex.EncodeToString(b[:]), nil
}

// bootID names this run of the kernel; empty if the kernel does not tell.
func bootID() string {
	data, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(data))
}
