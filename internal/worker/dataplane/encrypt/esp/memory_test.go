package esp

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp/xfrm"
)

// An association is recreated only with a new key, unless it was removed on purpose.
func TestLostAssociations(t *testing.T) {
	m := &memory{Seen: map[string]seen{}}
	sa := netplan.SA{SAID: netplan.SAID{Dst: netip.MustParseAddr("192.0.2.1"), SPI: 1000}, Key: netplan.ESPKey{1}, Generation: 5}
	other := sa
	other.Key = netplan.ESPKey{2}
	want := func(what string, sa netplan.SA, c xfrm.Counters, usable, lost bool) {
		t.Helper()
		gotC, gotUsable := m.counters(sa)
		if gotC != c || gotUsable != usable || m.lost != lost {
			t.Errorf("%s: %+v, usable %v, lost %v", what, gotC, gotUsable, m.lost)
		}
	}
	want("new", sa, xfrm.Counters{}, true, false)
	m.made(sa)
	m.removed(sa, xfrm.Counters{OSeq: 0xffffffff, Seq: 9})
	want("removed", sa, xfrm.Counters{OSeq: sequenceMargin - 1, OSeqHi: 1, Seq: 9}, true, false)
	m.made(sa)
	want("lost", sa, xfrm.Counters{}, false, true)
	m.lost = false
	want("still lost", sa, xfrm.Counters{}, false, false)
	want("another key", other, xfrm.Counters{}, true, false)
	m.made(other)
	m.removed(sa, xfrm.Counters{})
	want("replaced externally", other, xfrm.Counters{}, false, true)
	found := sa
	found.SPI, found.Generation, found.Key = 3000, 0, netplan.ESPKey{}
	m.made(found)
	later := map[netplan.SAID]netplan.SA{{Dst: sa.Dst, SPI: 2000}: {Generation: 6}}
	m.forget(later, nil)
	if _, kept := m.Seen[saidText(found.SAID)]; len(m.Seen) != 1 || !kept {
		t.Errorf("%v is remembered, want what was found, of which nothing was told", m.Seen)
	}
	known := found
	known.Key, known.Generation = sa.Key, 5
	m.completeFound(map[netplan.SAID]netplan.SA{known.SAID: known}, map[netplan.SAID]netplan.SA{found.SAID: found})
	if got := m.Seen[saidText(found.SAID)]; got.Generation != 5 || got.Key != fingerprint(sa.Key) {
		t.Errorf("what was told of it: %+v", got)
	}
	m.forget(later, nil)
	if len(m.Seen) != 0 {
		t.Errorf("%v is remembered although its generation is over", m.Seen)
	}
}

// A key that returns after another one is not reused, however often leaders change the derivation. New keys are
// requested once.
func TestFormerKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "esp")
	m := &memory{Seen: map[string]seen{}}
	sa := func(key byte) netplan.SA {
		return netplan.SA{SAID: netplan.SAID{Dst: netip.MustParseAddr("192.0.2.1"), SPI: 1000}, Key: netplan.ESPKey{key}, Generation: 5}
	}
	use := func(key byte) {
		t.Helper()
		if _, usable := m.counters(sa(key)); !usable || m.lost {
			t.Fatalf("key %d: usable %t, lost %t", key, usable, m.lost)
		}
		m.made(sa(key))
	}
	refuse := func(what string, key byte, lost bool) {
		t.Helper()
		if c, usable := m.counters(sa(key)); usable || c != (xfrm.Counters{}) || m.lost != lost {
			t.Errorf("%s: %+v, usable %t, lost %t", what, c, usable, m.lost)
		}
		m.lost = false
	}
	use(1)
	use(2)
	refuse("the first one again", 1, true)
	refuse("before other keys came", 1, false)
	use(3)
	m.removed(sa(3), xfrm.Counters{OSeq: 7})
	refuse("one of three that are gone", 2, true)
	use(4)
	refuse("one that was removed", 3, true)
	if err := m.rewrite(path); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	*m = decodeMemory(data)
	if len(m.Seen) != 1 {
		t.Fatalf("read %+v", m)
	}
	use(5)
	refuse("after a restart of the process", 1, true)
	for key := byte(6); key < 6+formerKeys; key++ {
		use(key)
	}
	if got := len(m.Seen[saidText(sa(1).SAID)].Former); got != formerKeys {
		t.Errorf("%d former keys are remembered", got)
	}
	refuse("of many", 7, true)
	later := sa(0)
	later.SPI, later.Generation = 2000, 6
	m.forget(map[netplan.SAID]netplan.SA{later.SAID: later}, nil)
	if len(m.Seen) != 0 {
		t.Errorf("remembered although their generation is over: %v", m.Seen)
	}
}

// Appended records are equivalent to a full rewrite, up to a torn line.
func TestMemoryFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "esp")
	m := &memory{Boot: "boot", Epoch: "epoch", Local: netip.MustParseAddr("192.0.2.1"), Seen: map[string]seen{}}
	sa := func(spi uint32) netplan.SA {
		return netplan.SA{SAID: netplan.SAID{Dst: m.Local, SPI: spi}, Key: netplan.ESPKey{byte(spi)}, Generation: uint64(spi)}
	}
	m.made(sa(1))
	m.made(sa(2))
	if err := m.rewrite(path); err != nil {
		t.Fatal(err)
	}
	clear(m.changed)
	m.removed(sa(2), xfrm.Counters{OSeq: 7})
	m.made(sa(3))
	m.forget(map[netplan.SAID]netplan.SA{sa(3).SAID: sa(3)}, nil)
	if err := m.append(path); err != nil {
		t.Fatal(err)
	}
	clear(m.changed)
	before, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	was := decodeMemory(before)
	m.made(sa(4))
	if err := m.append(path); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	got := decodeMemory(data)
	if diff := cmp.Diff(m.Seen, got.Seen); diff != "" || got.Boot != m.Boot || got.Epoch != m.Epoch || got.Local != m.Local ||
		len(got.Seen) != 2 {
		t.Errorf("read %+v\n%s", got, diff)
	}
	for end := len(before); end < len(data)-1; end++ {
		if got := decodeMemory(data[:end]); !cmp.Equal(got.Seen, was.Seen) || got.Epoch != m.Epoch {
			t.Fatalf("with %d of %d bytes it holds %v", end, len(data), got.Seen)
		}
	}
	if got := decodeMemory(data[:9]); got.Epoch != "" || got.Seen != nil {
		t.Errorf("a torn file holds %+v", got)
	}
}

// No file content crashes the daemon.
func FuzzMemory(f *testing.F) {
	f.Add([]byte(`{"Boot":"b","Epoch":"e","Local":"192.0.2.1","Seen":{"192.0.2.1 00001000":{"Key":"k","Generation":3}}}` + "\n" +
		`{"ID":"192.0.2.1 00001000","Seen":null}` + "\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		m := decodeMemory(b)
		if m.Seen == nil {
			m.Seen = map[string]seen{}
		}
		m.made(netplan.SA{SAID: netplan.SAID{SPI: 1}})
	})
}

// Neither the file nor the log contains a key.
func TestKeysAreNotWritten(t *testing.T) {
	path, m := filepath.Join(t.TempDir(), "esp"), &memory{Seen: map[string]seen{}}
	sa := netplan.SA{SAID: netplan.SAID{Dst: netip.MustParseAddr("192.0.2.1"), SPI: 1000}, Key: netplan.ESPKey([]byte("secret-of-esp..secre"))}
	m.made(sa)
	if err := m.rewrite(path); err != nil {
		t.Fatal(err)
	}
	m.removed(sa, xfrm.Counters{OSeq: 7})
	if err := m.append(path); err != nil {
		t.Fatal(err)
	}
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for what, text := range map[string]string{"file": string(file), "log": fmt.Sprintf("%v %+v %#v", sa, sa, sa)} {
		if strings.Contains(text, "secret") || strings.Contains(text, "0x73, 0x65") || strings.Contains(text, "115 101") || text == "" {
			t.Errorf("the %s holds a key: %q", what, text)
		}
	}
}
