package xfrm

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Counters round-trip, and no reply from the kernel crashes the daemon.
func FuzzCounters(f *testing.F) {
	f.Add(Counters{1, 2, 3, 4}.encode())
	f.Add(make([]byte, 300))
	f.Fuzz(func(t *testing.T, b []byte) {
		c := decodeCounters(b)
		if got := decodeCounters(c.encode()); got != c {
			t.Errorf("%+v became %+v", c, got)
		}
		readSA(b)
	})
}

// The kernel stores, lists and deletes associations and policies.
func TestKernel(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for a network namespace")
	}
	for name, local := range map[string]string{"IPv4": "192.0.2.1", "IPv6": "2001:db8::1"} {
		t.Run(name, func(t *testing.T) {
			err := kernel.TryWithin(filepath.Join(t.TempDir(), "ns"), func(ns netns.NsHandle) error {
				return keeps(t, ns, netip.MustParseAddr(local))
			})
			if errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.ENOENT) {
				t.Skipf("this kernel has no ESP: %v", err)
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
}

func keeps(t *testing.T, ns netns.NsHandle, local netip.Addr) error {
	x, err := Open(ns, local.Is6())
	if err != nil {
		return err
	}
	defer x.Close()
	mine, other := map[netip.Addr]bool{local: true}, local.Next()
	sa := netplan.SA{SAID: netplan.SAID{Dst: other, SPI: 0x1000}, Src: local, Key: netplan.ESPKey{1}}
	outbound, counted := netplan.ESPPolicy{Src: local, SAID: sa.SAID}, Counters{OSeq: 7, OSeqHi: 1, Seq: 9}
	if err := errors.Join(x.Put(sa, counted), x.PutOutbound(outbound)); err != nil {
		return err
	}
	for _, g := range x.Guards() {
		if err := x.PutGuard(g); err != nil {
			return err
		}
	}
	want := netplan.NewESP()
	want.SAs[sa.SAID], want.Policies[other] = sa, outbound
	have, err := x.Observe(mine)
	if err != nil {
		return err
	}
	if d := cmp.Diff(want, have.ESP, cmpopts.EquateComparable(netip.Addr{})); d != "" || slices.Contains(have.Guards, false) || have.Others {
		t.Errorf("the kernel has guards %v, others %t, and otherwise\n%s", have.Guards, have.Others, d)
	}
	if _, c, err := x.Look(sa.SAID); err != nil || c != counted {
		t.Errorf("it has counted to %+v, %v; want %+v", c, err, counted)
	}
	if have, err := x.Observe(map[netip.Addr]bool{other.Next(): true}); err != nil || len(have.SAs)+len(have.Policies) != 0 || !have.Others {
		t.Errorf("a node at another address has %+v, %v", have, err)
	}
	errs := []error{x.RemoveOutbound(outbound), x.Remove(sa), x.RemoveOutbound(outbound), x.Remove(sa)}
	for _, g := range x.Guards() {
		errs = append(errs, x.RemoveGuard(g))
	}
	have, err = x.Observe(mine)
	if err != nil || len(have.SAs)+len(have.Policies) != 0 || slices.Contains(have.Guards, true) {
		t.Errorf("left are %+v, %v", have, err)
	}
	if _, _, err := x.Look(sa.SAID); !errors.Is(err, unix.ESRCH) {
		t.Errorf("looking at what is gone: %v", err)
	}
	return errors.Join(errs...)
}
