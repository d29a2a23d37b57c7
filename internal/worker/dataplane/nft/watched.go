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

// Generation returns the nftables generation of the calling thread's namespace, which changes whenever any rule does.
func Generation() (uint32, error) {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0)
	req.AddRawData(make([]byte, 4)) // nfgenmsg
	replies, err := req.Execute(unix.NETLINK_NETFILTER, 0)
	if err != nil {
		return 0, fmt.Errorf("query nftables generation: %w", err)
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
	return 0, errors.New("read nftables generation: missing from the kernel's reply")
}

// Watched is a ruleset that is compared with the kernel's only after the namespace's nftables generation has changed.
type Watched struct {
	Rules *Ruleset
	gen   uint32 // generation at which the kernel last matched; zero if unknown
	// applied is set if the last repair by Follow succeeded.
	applied bool
}

// Recheck forces the next Ensure to compare the rules, even if the generation is unchanged.
func (w *Watched) Recheck() { w.gen = 0 }

// Want sets the desired ruleset. If it differs from the previous one, the next Ensure compares it with the kernel's
// even if the generation is unchanged.
func (w *Watched) Want(r *Ruleset) {
	if !reflect.DeepEqual(w.Rules, r) {
		w.gen = 0
	}
	w.Rules = r
}

// Committed records one successful transaction of the caller in the namespace, which spares the next Ensure its
// comparison. The caller keeps Rules equal to what its transactions have made of the table.
func (w *Watched) Committed() {
	if w.gen != 0 {
		w.gen++
	}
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

// Write writes the ruleset. The next check compares again, so that a concurrent external change is not mistaken for
// ours.
func (w *Watched) Write(ns netns.NsHandle) error {
	w.gen = 0
	return w.Rules.Write(ns)
}
