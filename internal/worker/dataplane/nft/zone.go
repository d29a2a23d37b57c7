package nft

import (
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	mdnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// ZoneOfOriginal assigns an untracked packet to the conntrack zone whose number is in Reg0. The zone applies only to
// the original direction: replies of all zones share one table, in which the kernel gives identical tuples different
// ports.
//
// The nftables library does not write the direction, so zoneRule encodes the rules that have this expression.
func ZoneOfOriginal() expr.Any {
	return &expr.Ct{Key: expr.CtKeyZONE, Register: Reg0, SourceRegister: true}
}

// zones reports whether a rule needs zoneRule.
func (r Rule) zones() bool {
	for _, e := range r.Exprs {
		if ct, ok := e.(*expr.Ct); ok && ct.Key == expr.CtKeyZONE {
			return true
		}
	}
	return false
}

// zoneRules returns the messages that add the ruleset's rules that assign a zone.
func (s *Ruleset) zoneRules() ([]mdnetlink.Message, error) {
	var out []mdnetlink.Message
	for _, ch := range s.Chains {
		for _, r := range ch.Rules {
			if !r.zones() {
				continue
			}
			m, err := zoneRule(ch.Chain, r)
			if err != nil {
				return nil, fmt.Errorf("encode nftables rule: %w", err)
			}
			out = append(out, m)
		}
	}
	return out, nil
}

// zoneRule returns the message that appends a rule to a chain.
func zoneRule(ch *nftables.Chain, r Rule) (mdnetlink.Message, error) {
	fam := byte(ch.Table.Family)
	list := make([]mdnetlink.Attribute, 0, len(r.Exprs))
	for _, e := range r.Exprs {
		data, err := expr.Marshal(fam, e)
		if ct, ok := e.(*expr.Ct); ok && ct.Key == expr.CtKeyZONE {
			data, err = marshalZone(ct)
		}
		if err != nil {
			return mdnetlink.Message{}, err
		}
		list = append(list, mdnetlink.Attribute{Type: unix.NLA_F_NESTED | unix.NFTA_LIST_ELEM, Data: data})
	}
	exprs, err := mdnetlink.MarshalAttributes(list)
	if err != nil {
		return mdnetlink.Message{}, err
	}
	body, err := mdnetlink.MarshalAttributes([]mdnetlink.Attribute{
		{Type: unix.NFTA_RULE_TABLE, Data: append([]byte(ch.Table.Name), 0)},
		{Type: unix.NFTA_RULE_CHAIN, Data: append([]byte(ch.Name), 0)},
		{Type: unix.NLA_F_NESTED | unix.NFTA_RULE_EXPRESSIONS, Data: exprs},
		{Type: unix.NFTA_RULE_USERDATA, Data: userdata.Append(nil, userdata.TypeComment, r.Tag())},
	})
	if err != nil {
		return mdnetlink.Message{}, err
	}
	return mdnetlink.Message{
		Header: mdnetlink.Header{
			Type:  unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWRULE,
			Flags: mdnetlink.Request | mdnetlink.Create | mdnetlink.Append,
		},
		Data: append([]byte{fam, unix.NFNETLINK_V0, 0, 0}, body...),
	}, nil
}

func marshalZone(ct *expr.Ct) ([]byte, error) {
	const directionOriginal = 0
	data, err := mdnetlink.MarshalAttributes([]mdnetlink.Attribute{
		{Type: unix.NFTA_CT_KEY, Data: binaryutil.BigEndian.PutUint32(uint32(ct.Key))},
		{Type: unix.NFTA_CT_DIRECTION, Data: []byte{directionOriginal}},
		{Type: unix.NFTA_CT_SREG, Data: binaryutil.BigEndian.PutUint32(ct.Register)},
	})
	if err != nil {
		return nil, err
	}
	return mdnetlink.MarshalAttributes([]mdnetlink.Attribute{
		{Type: unix.NFTA_EXPR_NAME, Data: []byte("ct\x00")},
		{Type: unix.NLA_F_NESTED | unix.NFTA_EXPR_DATA, Data: data},
	})
}

// writeWith replaces the table in a transaction that ends with the zone rules. They cannot follow in a second one:
// until then, packets of established connections would be tracked in the wrong zone, which resets the connections.
func (s *Ruleset) writeWith(ns netns.NsHandle, zones Batch) error {
	batch, err := Record(s.add)
	if err != nil {
		return err
	}
	var session Session
	defer session.Close()
	if err := session.Open(ns); err != nil {
		return err
	}
	return session.Commit(append(batch, zones...))
}
