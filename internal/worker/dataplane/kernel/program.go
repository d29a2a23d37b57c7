package kernel

import (
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// AttachProgram makes a BPF program the first traffic filter of a link, replacing an earlier one. f names the link, the
// direction, the protocol and the program.
func AttachProgram(h *netlink.Handle, f *netlink.BpfFilter) error {
	err := h.QdiscAdd(&netlink.Clsact{
		QdiscAttrs: netlink.QdiscAttrs{LinkIndex: f.LinkIndex, Parent: netlink.HANDLE_CLSACT, Handle: netlink.MakeHandle(0xffff, 0)},
	})
	if err == nil || errors.Is(err, unix.EEXIST) {
		f.Handle, f.Priority, f.DirectAction = 1, 1, true
		err = h.FilterReplace(f)
	}
	if err != nil {
		return fmt.Errorf("attach BPF program %s to link %d: %w", f.Name, f.LinkIndex, err)
	}
	return nil
}
