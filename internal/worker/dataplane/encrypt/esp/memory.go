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

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp/xfrm"
)

// memory is a node's record of its security associations. It is stored next to the namespaces and has the same
// lifetime. A key is never reused with a restarted sequence number: a recreated association resumes its counters, and
// if the kernel has lost one, the node chooses a new epoch, which yields new keys.
type memory struct {
	// Boot is the ID of the boot that this record belongs to.
	Boot string
	// Epoch is a random input to key derivation, which is reported to the managers.
	Epoch string
	// Local is the node address that the associations were created for.
	Local netip.Addr
	// Seen holds the associations that are in the kernel or may be recreated, by saidText.
	Seen map[string]seen

	// changed holds the keys of Seen with unsaved changes. needsRewrite is set when the file must be rewritten;
	// otherwise changes are appended, and appended counts them since the last rewrite.
	changed      map[string]bool
	needsRewrite bool
	appended     int
	// lost is set when the epoch must change.
	lost bool
}

// seen is the record of one association.
type seen struct {
	// Key is its key's fingerprint.
	Key        string
	Generation uint64
	// Gone is set for an association that was removed; Counters holds its last sequence numbers. Lost is set for one
	// that disappeared, which is not recreated.
	Gone, Lost bool
	Counters   xfrm.Counters
	// Former holds the fingerprints of its previous keys, oldest first. Their sequence numbers are no longer known.
	Former []string `json:",omitempty"`
}

// note is a change to Seen in the file: one line, appended after the snapshot line.
type note struct {
	ID   string
	Seen *seen // nil if the record was deleted
}

// sequenceMargin is added to the send counter of a recreated association, to cover the packets sent between the last
// read of its counters and its removal.
const sequenceMargin = 1 << 20

// formerKeys is how many previous keys of an association are recorded. One is added with each new epoch of either
// node, and with each leader of another version that derives keys differently.
const formerKeys = 32

func saidText(id netplan.SAID) string { return fmt.Sprintf("%s %08x", id.Dst, id.SPI) }

func (m *Method) path() string { return filepath.Join(m.node.ExecDir, ".esp") }

// recover adopts the state left by a previous process.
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

// begin prepares a loaded record for the current boot. A record from another boot is reset: its associations are gone.
func (m *memory) begin(boot string) (err error) {
	if m.Boot != boot || m.Epoch == "" {
		*m = memory{Boot: boot, Local: m.Local}
		m.Epoch, err = newEpoch()
		if err != nil {
			return err
		}
	}
	m.needsRewrite = true
	if m.Seen == nil {
		m.Seen = map[string]seen{}
	}
	return nil
}

// found reconciles the records with the associations that the kernel has.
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
		m.lost = m.lost || another // neither that key nor the recorded one may be reused
	}
	for text := range m.Seen {
		if !there[text] {
			m.vanished(text)
		}
	}
}

// decodeMemory parses the file. A torn snapshot yields an empty record, and a torn last line is ignored: the kernel's
// state is recorded again.
func decodeMemory(data []byte) (m memory) {
	first := true
	for line := range bytes.Lines(data) {
		if first {
			first = false
			if json.Unmarshal(line, &m) != nil {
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

// note replaces the record of an association.
func (m *memory) note(text string, s seen) {
	m.Seen[text] = s
	m.touch(text)
}

// touch marks an association as having unsaved changes.
func (m *memory) touch(text string) {
	if m.changed == nil {
		m.changed = map[string]bool{}
	}
	m.changed[text] = true
}

// made records a newly created association.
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

// completeFound completes the records of wanted associations that were found in the kernel, which does not report their
// generation and may withhold their key.
func (m *memory) completeFound(want, have map[netplan.SAID]netplan.SA) {
	for id, sa := range want {
		is, there := have[id]
		s, known := m.Seen[saidText(id)]
		if there && known && s.Generation == 0 && !s.Gone && !s.Lost && is.Src == sa.Src && (is.Key == sa.Key || is.Key == netplan.ESPKey{}) {
			m.made(sa)
		}
	}
}

// removed records a removed association and its sequence numbers.
func (m *memory) removed(sa netplan.SA, c xfrm.Counters) {
	text := saidText(sa.SAID)
	s, known := m.Seen[text]
	switch {
	case !known:
		s = seen{Key: fingerprint(sa.Key), Generation: sa.Generation, Gone: true, Counters: c}
	case s.Key == fingerprint(sa.Key) || sa.Key == netplan.ESPKey{}:
		s.Gone, s.Counters = true, c
	case !s.Gone: // replaced externally
		s.Lost, m.lost = true, true
	}
	m.note(text, s)
}

// vanished records that the association with the given saidText is no longer in the kernel. Unless it was removed
// deliberately, its sequence numbers are lost.
func (m *memory) vanished(text string) {
	if s, known := m.Seen[text]; known && !s.Gone && !s.Lost {
		s.Lost, m.lost = true, true
		m.note(text, s)
	}
}

// counters returns the sequence numbers with which to create an association, and whether it may be created: not if
// the kernel has lost it, nor with one of its previous keys.
func (m *memory) counters(sa netplan.SA) (xfrm.Counters, bool) {
	text := saidText(sa.SAID)
	s, known := m.Seen[text]
	switch {
	case known && s.Key != fingerprint(sa.Key) && slices.Contains(s.Former, fingerprint(sa.Key)):
		if !s.Lost { // request new keys only once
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
			c.OSeq += sequenceMargin
			if c.OSeq < sequenceMargin {
				c.OSeqHi++
			}
		}
		return c, true
	}
	m.vanished(text)
	return xfrm.Counters{}, false
}

// forget drops the records that cannot be needed again: those not in the kernel and older than all keys that the
// managers send. Records that no manager has mentioned yet are kept.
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

// save chooses a new epoch if one is due, and writes the changes.
func (m *Method) save() error {
	if m.memory.lost {
		epoch, err := newEpoch()
		if err != nil {
			return err
		}
		m.memory.Epoch, m.memory.lost, m.memory.needsRewrite = epoch, false, true
		m.node.Log.Warn("the kernel has lost ESP associations: requesting new keys from the managers")
		m.node.Relabel()
	}
	return m.memory.write(m.path())
}

// write brings the file up to date.
func (m *memory) write(path string) (err error) {
	switch {
	case m.needsRewrite || m.appended > len(m.Seen)+256:
		err = m.rewrite(path)
		if err == nil {
			m.needsRewrite, m.appended = false, 0
		}
	case len(m.changed) > 0:
		err = m.append(path)
		if err == nil {
			m.appended += len(m.changed)
		}
	}
	if err != nil {
		m.needsRewrite = true
		return fmt.Errorf("write ESP state: %w", err)
	}
	clear(m.changed)
	return nil
}

// rewrite replaces the file with a snapshot of the whole record.
func (m *memory) rewrite(path string) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, append(data, '\n'), 0o600)
}

// append appends the unsaved changes to the file, which must already hold a snapshot.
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

// removeFile deletes the state file.
func (m *Method) removeFile() error {
	if err := os.Remove(m.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove ESP state: %w", err)
	}
	return nil
}

// fingerprint identifies a key without revealing it.
func fingerprint(k netplan.ESPKey) string {
	sum := sha256.Sum256(k[:])
	return hex.EncodeToString(sum[:16])
}

// newEpoch returns a new random input for the derivation of the node's keys.
func newEpoch() (string, error) {
	var b [16]byte
	if _, err := rand.Read(b[:]); err != nil {
		return "", fmt.Errorf("make epoch: %w", err)
	}
	return hex.EncodeToString(b[:]), nil
}

// bootID returns the kernel's boot ID; empty if it is unavailable.
func bootID() string {
	data, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(data))
}
