package firewall

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/google/nftables/xt"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// Another firewall on the host can drop container traffic, because in nftables every table must accept a packet. The
// verdict of other tables is computed from their rules, without sending any packet.

// obstacle is where a firewall drops a packet.
type obstacle struct {
	chain *nftables.Chain // of the rule, or the base chain whose policy it is
	rule  uint64          // its handle; zero for the policy
}

func (o *obstacle) String() string {
	family := map[nftables.TableFamily]string{
		nftables.TableFamilyIPv4: "ip", nftables.TableFamilyIPv6: "ip6", nftables.TableFamilyINet: "inet",
	}[o.chain.Table.Family]
	return fmt.Sprintf("chain %s of table %s %s", o.chain.Name, family, o.chain.Table.Name)
}

// foreign are the rules of others in one network namespace, as far as they were read.
type foreign struct {
	c      *nftables.Conn
	chains []*nftables.Chain
	rules  map[*nftables.Chain][]*nftables.Rule
	sets   map[string]knownSet
	tables []*nftables.Table
	// zone is the zone of firewalld that the last packet to the machine went through.
	zone string
}

// readForeign opens the rules of a namespace; own says which tables are ours.
func readForeign(ns netns.NsHandle, own func(*nftables.Table) bool) (*foreign, error) {
	c, err := nft.Open(ns)
	if err != nil {
		return nil, err
	}
	chains, err := c.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list nftables chains: %w", err)
	}
	chains = slices.DeleteFunc(chains, func(ch *nftables.Chain) bool {
		return own(ch.Table) ||
			!slices.Contains([]nftables.TableFamily{nftables.TableFamilyIPv4, nftables.TableFamilyIPv6, nftables.TableFamilyINet}, ch.Table.Family)
	})
	tables, err := c.ListTables()
	if err != nil {
		return nil, fmt.Errorf("list nftables tables: %w", err)
	}
	return &foreign{c: c, chains: chains, tables: tables, rules: map[*nftables.Chain][]*nftables.Rule{}, sets: map[string]knownSet{}}, nil
}

// owned reports whether only the process that created a table may change it, as with firewalld 2.2 and later.
func (f *foreign) owned(t *nftables.Table) bool {
	const owner = 2 // NFT_TABLE_F_OWNER; the library returns the flags in either byte order
	return slices.ContainsFunc(f.tables, func(o *nftables.Table) bool {
		return o.Name == t.Name && o.Family == t.Family && (o.Flags|bits.ReverseBytes32(o.Flags))&owner != 0
	})
}

// deciding returns the base chains that decide about a packet.
func (f *foreign) deciding(p testPacket) []*nftables.Chain {
	hook := *nftables.ChainHookForward
	if p.input() {
		hook = *nftables.ChainHookInput
	}
	return slices.DeleteFunc(slices.Clone(f.chains), func(ch *nftables.Chain) bool {
		return ch.Hooknum == nil || *ch.Hooknum != hook || ch.Type != nftables.ChainTypeFilter ||
			ch.Table.Family != nftables.TableFamilyINet && ch.Table.Family != nft.Family(p.src)
	})
}

// stops returns where a base chain drops a packet, nil if it lets it pass.
func (f *foreign) stops(base *nftables.Chain, p testPacket) (*obstacle, error) {
	end, err := f.walk(base, p, 0)
	switch {
	case err != nil || end.verdict == expr.VerdictAccept:
		return nil, err
	case end.verdict == expr.VerdictDrop:
		return end.at, nil
	case base.Policy != nil && *base.Policy == nftables.ChainPolicyDrop:
		return &obstacle{chain: base}, nil
	}
	return nil, nil //nolint:nilnil // nil means accepted
}

// outcome is a chain's verdict: accept, drop (with its location), or return.
type outcome struct {
	verdict expr.VerdictKind
	at      *obstacle
}

// maxJumps is how deep chains can call each other in the kernel.
const maxJumps = 16

func (f *foreign) walk(ch *nftables.Chain, p testPacket, depth int) (outcome, error) {
	passed := outcome{verdict: expr.VerdictReturn}
	if ch == nil || depth > maxJumps {
		return passed, nil
	}
	if zone, ok := strings.CutPrefix(ch.Name, "filter_IN_"); ok && !strings.HasPrefix(zone, "policy_") &&
		(f.zone == "" || !strings.HasPrefix(zone, f.zone+"_")) {
		f.zone = zone
	}
	rules, known := f.rules[ch]
	if !known {
		var err error
		rules, err = f.c.GetRules(ch.Table, ch)
		if err != nil {
			return passed, fmt.Errorf("list rules of chain %s of table %s: %w", ch.Name, ch.Table.Name, err)
		}
		f.rules[ch] = rules
	}
	for _, r := range rules {
		v := f.evaluate(r, p)
		switch v.Kind {
		case expr.VerdictAccept:
			return outcome{verdict: expr.VerdictAccept}, nil
		case expr.VerdictDrop:
			return outcome{expr.VerdictDrop, &obstacle{ch, r.Handle}}, nil
		case expr.VerdictReturn:
			return passed, nil
		case expr.VerdictJump, expr.VerdictGoto:
			at := slices.IndexFunc(f.chains, func(to *nftables.Chain) bool {
				return to.Name == v.Chain && to.Table.Name == ch.Table.Name && to.Table.Family == ch.Table.Family
			})
			if at < 0 {
				continue
			}
			end, err := f.walk(f.chains[at], p, depth+1)
			if err != nil || end.verdict != expr.VerdictReturn || v.Kind == expr.VerdictGoto {
				return end, err
			}
		case expr.VerdictContinue, expr.VerdictBreak, expr.VerdictStolen, expr.VerdictQueue, expr.VerdictRepeat, expr.VerdictStop:
		}
	}
	return passed, nil
}

// next returns the verdict of a rule that does not match a packet.
func next() expr.Verdict { return expr.Verdict{Kind: expr.VerdictContinue} }

// evaluate returns a rule's verdict for a packet. A rule that tests an unknown property of the packet, such as its
// mark, is assumed not to match.
func (f *foreign) evaluate(r *nftables.Rule, p testPacket) expr.Verdict {
	registers := map[uint32][]byte{}
	for _, e := range r.Exprs {
		switch e := e.(type) {
		case *expr.Meta:
			registers[e.Register] = p.meta(e.Key)
		case *expr.Ct:
			registers[e.Register] = p.ct(e.Key)
		case *expr.Payload:
			registers[e.DestRegister] = p.payload(e)
		case *expr.Fib:
			registers[e.Register] = p.fib(e)
		case *expr.Range:
			if !inRange(e, registers[e.Register]) {
				return next()
			}
		case *expr.Bitwise:
			registers[e.DestRegister] = masked(registers[e.SourceRegister], e.Mask, e.Xor)
		case *expr.Cmp:
			have := registers[e.Register]
			if len(have) < len(e.Data) || !compare(e.Op, have[:len(e.Data)], e.Data) {
				return next()
			}
		case *expr.Lookup:
			element, found := f.lookUp(r.Table, e, registers[e.SourceRegister])
			if !found {
				return next()
			}
			if e.IsDestRegSet && e.DestRegister == unix.NFT_REG_VERDICT {
				return verdictOf(element)
			}
		case *expr.Verdict:
			return *e
		case *expr.Reject:
			return expr.Verdict{Kind: expr.VerdictDrop}
		case *expr.Match:
			if !p.matches(e) {
				return next()
			}
		case *expr.Target:
			if e.Name == "REJECT" {
				return expr.Verdict{Kind: expr.VerdictDrop}
			}
			return next()
		case *expr.Counter, *expr.Log:
		default:
			return next()
		}
	}
	return next()
}

func compare(op expr.CmpOp, have, want []byte) bool {
	switch order := bytes.Compare(have, want); op {
	case expr.CmpOpEq:
		return order == 0
	case expr.CmpOpNeq:
		return order != 0
	case expr.CmpOpLt:
		return order < 0
	case expr.CmpOpLte:
		return order <= 0
	case expr.CmpOpGt:
		return order > 0
	case expr.CmpOpGte:
		return order >= 0
	}
	return false
}

func inRange(r *expr.Range, value []byte) bool {
	if len(value) < len(r.FromData) {
		return false
	}
	value = value[:len(r.FromData)]
	return (bytes.Compare(value, r.FromData) >= 0 && bytes.Compare(value, r.ToData) <= 0) == (r.Op == expr.CmpOpEq)
}

func masked(value, mask, xor []byte) []byte {
	if len(value) < len(mask) || len(xor) != len(mask) {
		return nil
	}
	out := make([]byte, len(mask))
	for i := range mask {
		out[i] = value[i]&mask[i] ^ xor[i]
	}
	return out
}

// lookUp finds a value in a set or map.
func (f *foreign) lookUp(t *nftables.Table, l *expr.Lookup, value []byte) (nftables.SetElement, bool) {
	if value == nil {
		return nftables.SetElement{}, false
	}
	key := fmt.Sprintf("%d %s %s", t.Family, t.Name, l.SetName)
	s, known := f.sets[key]
	if !known {
		// A set that cannot be read, because its type is unsupported, is treated as empty.
		if set, err := f.c.GetSetByName(t, l.SetName); err == nil {
			s.elements, _ = f.c.GetSetElements(set)
			s.intervals = set.Interval
		}
		f.sets[key] = s
	}
	at := s.index(value)
	switch {
	case l.Invert:
		return nftables.SetElement{}, at < 0
	case at < 0:
		return nftables.SetElement{}, false
	}
	return s.elements[at], true
}

// knownSet is a set or map that was read.
type knownSet struct {
	elements  []nftables.SetElement
	intervals bool
}

// index returns the element that has a value or begins its interval; -1 for none.
func (s knownSet) index(value []byte) int {
	at := -1
	for i, e := range s.elements {
		if len(e.Key) > len(value) {
			continue
		}
		switch order := bytes.Compare(e.Key, value[:len(e.Key)]); {
		case order == 0 && !e.IntervalEnd:
			return i
		case order > 0 || !s.intervals:
		case at < 0 || bytes.Compare(e.Key, s.elements[at].Key) > 0 || bytes.Equal(e.Key, s.elements[at].Key) && !e.IntervalEnd:
			at = i
		}
	}
	if at >= 0 && s.elements[at].IntervalEnd {
		return -1
	}
	return at
}

// verdictOf parses a map element's verdict: its code and chain, each after a four-byte attribute header.
func verdictOf(e nftables.SetElement) expr.Verdict {
	if e.VerdictData != nil {
		return *e.VerdictData
	}
	if len(e.Val) < 8 {
		return next()
	}
	v := expr.Verdict{Kind: expr.VerdictKind(int32(binary.BigEndian.Uint32(e.Val[4:])))}
	if len(e.Val) > 12 {
		v.Chain = strings.TrimRight(string(e.Val[12:]), "\x00")
	}
	return v
}

// open inserts rules ahead of the obstacle. The comment identifies them as Skep's.
func (f *foreign) open(o *obstacle, rules []nft.Rule, comment string) error {
	for _, r := range rules {
		added := &nftables.Rule{
			Table: o.chain.Table, Chain: o.chain, Exprs: r.Exprs, UserData: userdata.AppendString(nil, userdata.TypeComment, comment),
		}
		if o.rule == 0 {
			f.c.AddRule(added)
			continue
		}
		added.Position = o.rule
		f.c.InsertRule(added)
	}
	if err := f.c.Flush(); err != nil {
		return fmt.Errorf("add rules to %s: %w", o, err)
	}
	delete(f.rules, o.chain)
	return nil
}

// commentOf returns a rule's comment. iptables-restore writes it as a match, not as the rule's user data.
func commentOf(r *nftables.Rule) string {
	for _, e := range r.Exprs {
		if m, ok := e.(*expr.Match); ok {
			if comment, ok := m.Info.(*xt.Comment); ok {
				return string(*comment)
			}
		}
	}
	comment, _ := userdata.GetString(r.UserData, userdata.TypeComment)
	return comment
}

// marked returns the rules with one of some comments.
func (f *foreign) marked(comments ...string) ([]*nftables.Rule, error) {
	var out []*nftables.Rule
	for _, ch := range f.chains {
		rules, err := f.c.GetRules(ch.Table, ch)
		if err != nil {
			return nil, fmt.Errorf("list rules of chain %s of table %s: %w", ch.Name, ch.Table.Name, err)
		}
		for _, r := range rules {
			if slices.Contains(comments, commentOf(r)) {
				r.Chain = ch
				out = append(out, r)
			}
		}
	}
	return out, nil
}
