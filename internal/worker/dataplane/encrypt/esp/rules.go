package esp

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/encrypt/esp/xfrm"
	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// metaKeySecpath loads whether a packet arrived through IPsec, rtKeyXfrm whether its route will encrypt it. The
// nftables library does not define them.
const (
	metaKeySecpath expr.MetaKey = 25
	rtKeyXfrm      expr.RtKey   = 4
)

// marks returns the switch's rules, in nft syntax:
//
//	table bridge skep_esp {
//	  chain forward { type filter hook forward priority 0; oifname "es*" meta mark set 0xe50000 }
//	}
func marks() *nft.Ruleset {
	t := &nftables.Table{Family: nftables.TableFamilyBridge, Name: "skep_esp"}
	mark := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: nft.Reg0},
		&expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: []byte(device)},
		&expr.Immediate{Register: nft.Reg0, Data: binaryutil.NativeEndian.PutUint32(xfrm.Mark)},
		&expr.Meta{Key: expr.MetaKeyMARK, Register: nft.Reg0, SourceRegister: true},
	}
	return &nft.Ruleset{Table: t, Chains: []*nft.Chain{
		{
			Chain: nft.BaseChain(t, "forward", nftables.ChainTypeFilter, nftables.ChainHookForward, nftables.ChainPriorityFilter),
			Rules: []nft.Rule{{Exprs: mark}},
		},
	}}
}

// hostRules returns the host's rules for the family of its address, in nft syntax:
//
//	table ip skepXXXXXXXX_esp {
//	  chain input  { type filter hook input priority -300; udp dport 21819 meta secpath missing drop }
//	  chain output {
//	    type filter hook output priority -300
//	    udp dport 21819 rt ipsec missing drop
//	    udp dport 21819 meta mark 0xe50000 drop
//	  }
//	}
//
// A packet reaches the output hook before encryption, and its route shows whether it will be encrypted: without
// policies it would not be. Packets marked by the switch have lost their mark by then, so the mark rule catches only
// processes that set the mark themselves.
func (m *Method) hostRules(local netip.Addr) *nft.Ruleset {
	t := &nftables.Table{Family: nft.Family(local), Name: m.node.Table + "_esp"}
	toPort := slices.Concat(nft.Protocol(17), nft.DestinationPort(netspec.ESPPort))
	bare := slices.Concat(toPort, []expr.Any{
		&expr.Meta{Key: metaKeySecpath, Register: nft.Reg0}, &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: []byte{0}},
	}, nft.Drop())
	unsealed := slices.Concat(toPort, []expr.Any{
		&expr.Rt{Register: nft.Reg0, Key: rtKeyXfrm}, &expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: []byte{0}},
	}, nft.Drop())
	marked := slices.Concat(toPort, []expr.Any{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: nft.Reg0},
		&expr.Cmp{Op: expr.CmpOpEq, Register: nft.Reg0, Data: binaryutil.NativeEndian.PutUint32(xfrm.Mark)},
	}, nft.Drop())
	return &nft.Ruleset{Table: t, Chains: []*nft.Chain{
		{
			Chain: nft.BaseChain(t, "input", nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityRaw),
			Rules: []nft.Rule{{Exprs: bare}},
		},
		{
			Chain: nft.BaseChain(t, "output", nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRaw),
			Rules: []nft.Rule{{Exprs: unsealed}, {Exprs: marked}},
		},
	}}
}
