package mesh

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Recent kernels refuse nftables rules that modify packets in a network namespace that a user namespace owns. There, a BPF
// program does the work of egressRules.

const egressProgramName = "skep_return"

// egressProgram returns the equivalent of egressRules.
func egressProgram() asm.Instructions {
	const (
		packet     = asm.R6
		packetMark = 8   // offset in __sk_buff
		mac        = -10 // offset on the stack, at which the last four bytes are aligned
		goOn       = -1  // TC_ACT_UNSPEC
	)
	half := func(b ...byte) int32 { return int32(binary.NativeEndian.Uint16(b)) }
	// The arguments of both helpers: the destination address of the packet, and its copy on the stack.
	arguments := asm.Instructions{
		asm.Mov.Reg(asm.R1, packet), asm.Mov.Imm(asm.R2, 0), asm.Mov.Reg(asm.R3, asm.RFP), asm.Add.Imm(asm.R3, mac),
		asm.Mov.Imm(asm.R4, int32(len(entryMAC))), asm.Mov.Imm(asm.R5, 0),
	}
	code := slices.Concat(asm.Instructions{asm.Mov.Reg(packet, asm.R1)}, arguments,
		asm.Instructions{asm.FnSkbLoadBytes.Call(), asm.JNE.Imm(asm.R0, 0, "done")})
	for i := int16(0); int(i) < len(entryMAC); i += 2 {
		code = append(code, asm.LoadMem(asm.R1, asm.RFP, mac+i, asm.Half), asm.JNE.Imm(asm.R1, half(entryMAC[i:]...), "done"))
	}
	return slices.Concat(code, asm.Instructions{
		asm.StoreImm(asm.RFP, mac, int64(half(0x02, 0x42)), asm.Half),
		asm.LoadMem(asm.R1, packet, packetMark, asm.Word), asm.StoreMem(asm.RFP, mac+2, asm.R1, asm.Word),
	}, arguments, asm.Instructions{asm.FnSkbStoreBytes.Call(), asm.Mov.Imm(asm.R0, goOn).WithSymbol("done"), asm.Return()})
}

// ensureEgressProgram attaches egressProgram to a link, unless it is there.
func ensureEgressProgram(h *netlink.Handle, link netlink.Link, x *kernel.Report, what string) error {
	filters, err := kernel.Dump(func() ([]netlink.Filter, error) { return h.FilterList(link, netlink.HANDLE_MIN_EGRESS) })
	if err != nil {
		return fmt.Errorf("list traffic filters: %w", err)
	}
	there := slices.ContainsFunc(filters, func(f netlink.Filter) bool {
		bpf, ok := f.(*netlink.BpfFilter)
		return ok && bpf.Name == egressProgramName
	})
	if there || !x.Add(kernel.KindRules, "%s: the program for replies is missing", what) {
		return nil
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: egressProgramName, Type: ebpf.SchedCLS, Instructions: egressProgram(), License: "Apache-2.0",
	})
	if err != nil {
		return fmt.Errorf("load the BPF program that published ports need in a user namespace: %w", err)
	}
	return errors.Join(kernel.AttachProgram(h, &netlink.BpfFilter{
		FilterAttrs: netlink.FilterAttrs{LinkIndex: link.Attrs().Index, Parent: netlink.HANDLE_MIN_EGRESS, Protocol: unix.ETH_P_ALL},
		Fd:          program.FD(), Name: egressProgramName,
	}), program.Close())
}
