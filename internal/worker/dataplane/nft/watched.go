package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"

	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Generation returns the number of the last change to any rule of the calling thread's
// namespace: while it stays, nobody has changed anything.
func Generation() (uint32, error) {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0)
	req.AddRawData(make([]byte, 4)) // nfgenmsg
	replies, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil {
		return 0, fmt.Errorf("ask for nftables generation: %w", err)
	}
	for _, r := range replies {
		attrs, err := nl.ParseRouteAttr(r[min(4, len(r)):])
		if err != nil {
			return 0, fmt.Errorf("read nftables generation: %w", err)
		}
		for _, a := range attrs {
			if a.Attr.Type == unix.NFTA_GEN_ID && len(a.Value) == 4 {
				return binary.BigEndian.Uint32(a.Value), nil
			}
		}
	}
	return 0, errors.New("read nftables generation: the kernel named none")
}

// Watched is a ruleset that is compared with the kernel's only after somebody has changed any rule
// of the namespace: the kernel counts changes in its generation.
type Watched struct {
	Rules *Ruleset
	gen   uint32 // when the kernel's rules were last found right; zero: not known
}

// Recheck has the next ensure compare the rules even if nobody has changed any.
func (w *Watched) Recheck() { w.gen = 0 }

// Want sets the ruleset. Other rules than before are compared with the kernel's although
// nobody has touched those.
func (w *Watched) Want(r *Ruleset) {
	if !reflect.DeepEqual(w.Rules, r) {
		w.gen = 0
	}
	w.Rules = r
}

// Ensure makes the kernel match the ruleset in ns. what names it in the report.
func (w *Watched) Ensure(ns netns.NsHandle, x *kernel.Report, what string) error {
	var gen uint32
	if err := kernel.Within(ns, func() (err error) { gen, err = Generation(); return err }); err != nil {
		return err
	}
	if w.gen != 0 && w.gen == gen {
		return nil
	}
	diff, err := w.Rules.differs(ns)
	if err != nil {
		return err
	}
	if diff != "" && x.Add(kernel.KindRules, "%s: %s", what, diff) {
		return w.Write(ns)
	}
	if diff == "" {
		w.gen = gen
	}
	return nil
}

// Write writes the ruleset. Another's change at the same time is not mistaken for ours:
// the next check compares.
func (w *Watched) Write(ns netns.NsHandle) error {
	w.gen = 0
	return w.Rules.Write(ns)
}
