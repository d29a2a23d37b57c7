package nft

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	mdnetlink "github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Registers of 32 bits: components of a concatenation stand in successive ones.
const (
	Reg0 = unix.NFT_REG32_00
	Reg1 = unix.NFT_REG32_01
	Reg2 = unix.NFT_REG32_02
	reg4 = unix.NFT_REG32_04
)

// MaxElements bounds the elements in one message: an attribute holds 64 KiB.
const MaxElements = 500

// Ruleset is one table of ours as it should be. Every rule carries a digest of itself as
// its comment, by which it is recognized.
type Ruleset struct {
	Table  *nftables.Table
	Sets   []*Set
	Chains []*Chain
}

// Set is a set or map with what is in it.
type Set struct {
	*nftables.Set

	Elements []nftables.SetElement
	// Filled is set for a dynamic set that packets populate. Its elements are not compared.
	Filled bool
}

// SizedSet returns a set with room for the given number of elements. Lookups are faster if the kernel knows the size in
// advance, but the size is then a hard limit. A set that outgrows it is therefore replaced by a new one, whose name
// includes its size.
func SizedSet(s nftables.Set, elements int) *Set {
	s.Size = 1 << 6
	for int(s.Size) < elements {
		s.Size <<= 4
	}
	s.Name = fmt.Sprintf("%s_%d", s.Name, s.Size)
	return &Set{Set: &s}
}

// setIDs guards the global counter from which the library numbers the sets of all connections.
var setIDs sync.Mutex //nolint:gochecknoglobals // as global as what it guards

// addSet adds a set to a batch. Without the lock, two of its sets could get the same ID.
func addSet(c *nftables.Conn, s *nftables.Set, elements []nftables.SetElement) error {
	setIDs.Lock()
	defer setIDs.Unlock()
	return c.AddSet(s, elements)
}

// Chain is a chain with its rules, in order.
type Chain struct {
	*nftables.Chain

	Rules []Rule
}

// Rule is a list of expressions. A Lookup without a set name refers to an anonymous map: that of Choices if its key is in
// Reg0, otherwise that of Ports.
type Rule struct {
	Exprs   []expr.Any
	Choices []nftables.SetElement // from numbers to addresses
	Ports   []nftables.SetElement // from ports to ports
}

// Tag is the digest of a rule.
func (r Rule) Tag() []byte {
	h := sha256.New()
	enc := json.NewEncoder(h)
	for _, e := range r.Exprs {
		_, _ = fmt.Fprintf(h, "%T", e) // a hash never fails
		_ = enc.Encode(e)
	}
	for _, c := range slices.Concat(r.Choices, r.Ports) {
		h.Write(c.Key)
		h.Write(c.Val)
	}
	return append([]byte(hex.EncodeToString(h.Sum(nil)[:8])), 0)
}

// Open returns a connection that acts in a namespace.
func Open(ns netns.NsHandle) (*nftables.Conn, error) {
	c, err := nftables.New(nftables.WithNetNSFd(int(ns)), nftables.WithSockOptions(makeRoom))
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	return c, nil
}

// makeRoom enlarges the buffers of a connection. A transaction is one message: thousands of elements must fit.
func makeRoom(conn *mdnetlink.Conn) error {
	return errors.Join(conn.SetWriteBuffer(8<<20), conn.SetReadBuffer(8<<20))
}

// Add puts the rule at the end of a chain.
func (r Rule) Add(c *nftables.Conn, ch *nftables.Chain) error {
	exprs := slices.Clone(r.Exprs)
	for i, e := range exprs {
		l, ok := e.(*expr.Lookup)
		if !ok || l.SetName != "" {
			continue
		}
		anonymous, err := r.addMap(c, ch.Table, l)
		if err != nil {
			return err
		}
		named := *l
		named.SetName, named.SetID = anonymous.Name, anonymous.ID
		exprs[i] = &named
	}
	c.AddRule(&nftables.Rule{Table: ch.Table, Chain: ch, Exprs: exprs, UserData: userdata.Append(nil, userdata.TypeComment, r.Tag())})
	return nil
}

// addMap adds the anonymous map of one of the rule's lookups.
func (r Rule) addMap(c *nftables.Conn, t *nftables.Table, l *expr.Lookup) (*nftables.Set, error) {
	elements, key, data := r.Choices, nftables.TypeInteger, nftables.TypeIPAddr
	switch {
	case l.SourceRegister != Reg0:
		elements, key, data = r.Ports, nftables.TypeInetService, nftables.TypeInetService
	case len(r.Choices[0].Val) == 16:
		data = nftables.TypeIP6Addr
	}
	anonymous := &nftables.Set{Table: t, Anonymous: true, Constant: true, IsMap: true, KeyType: key, DataType: data}
	// Passing elements here would fix the map's size at their number.
	if err := addSet(c, anonymous, nil); err != nil {
		return nil, fmt.Errorf("make map: %w", err)
	}
	open := *anonymous
	open.Anonymous = false // until a rule refers to it, elements may come
	for more := range slices.Chunk(elements, MaxElements) {
		if err := c.SetAddElements(&open, more); err != nil {
			return nil, fmt.Errorf("fill map: %w", err)
		}
	}
	return anonymous, nil
}

// Write replaces the table by the ruleset in one transaction.
func (s *Ruleset) Write(ns netns.NsHandle) error {
	zones, err := s.zoneRules()
	if err != nil {
		return err
	}
	if err := s.writeWith(ns, zones); err != nil {
		return fmt.Errorf("make nftables table %s: %w", s.Table.Name, err)
	}
	return nil
}

// add adds the replacement of the table to a transaction, without the rules that assign a zone.
func (s *Ruleset) add(c *nftables.Conn) error {
	c.AddTable(s.Table)
	c.DelTable(s.Table)
	c.AddTable(s.Table)
	for _, set := range s.Sets {
		n := min(len(set.Elements), MaxElements)
		first := set.Elements[:n]
		// Verdicts name chains, which come later.
		if set.DataType == nftables.TypeVerdict {
			n, first = 0, nil
		}
		if err := addSet(c, set.Set, first); err != nil {
			return fmt.Errorf("make nftables set %s: %w", set.Name, err)
		}
		if set.DataType == nftables.TypeVerdict {
			continue
		}
		for more := range slices.Chunk(set.Elements[n:], MaxElements) {
			if err := c.SetAddElements(set.Set, more); err != nil {
				return fmt.Errorf("fill nftables set %s: %w", set.Name, err)
			}
		}
	}
	for _, ch := range s.Chains {
		c.AddChain(ch.Chain)
	}
	for _, set := range s.Sets {
		for more := range slices.Chunk(set.Elements, MaxElements) {
			if set.DataType != nftables.TypeVerdict {
				break
			}
			if err := c.SetAddElements(set.Set, more); err != nil {
				return fmt.Errorf("fill nftables map %s: %w", set.Name, err)
			}
		}
	}
	for _, ch := range s.Chains {
		for _, r := range ch.Rules {
			if r.zones() {
				continue
			}
			if err := r.Add(c, ch.Chain); err != nil {
				return err
			}
		}
	}
	return nil
}

// differs describes how the kernel's table differs from the ruleset; empty if they match.
func (s *Ruleset) differs(ns netns.NsHandle) (string, error) {
	c, err := Open(ns)
	if err != nil {
		return "", err
	}
	tables, err := c.ListTablesOfFamily(s.Table.Family)
	if err != nil {
		return "", fmt.Errorf("list nftables: %w", err)
	}
	if !slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == s.Table.Name }) {
		return "table " + s.Table.Name + " is missing", nil
	}
	chains, err := c.ListChainsOfTableFamily(s.Table.Family)
	if err != nil {
		return "", fmt.Errorf("list nftables chains: %w", err)
	}
	chains = slices.DeleteFunc(chains, func(ch *nftables.Chain) bool { return ch.Table.Name != s.Table.Name })
	if len(chains) != len(s.Chains) {
		return fmt.Sprintf("table %s has %d chains instead of %d", s.Table.Name, len(chains), len(s.Chains)), nil
	}
	tags, err := ruleTags(ns, s.Table)
	if err != nil {
		return "", err
	}
	byName := make(map[string]*nftables.Chain, len(chains))
	for _, ch := range chains {
		byName[ch.Name] = ch
	}
	for _, want := range s.Chains {
		if have := byName[want.Name]; have == nil || !sameHook(have, want.Chain) {
			return fmt.Sprintf("chain %s of table %s is missing or differs", want.Name, s.Table.Name), nil
		}
		if !slices.EqualFunc(tags[want.Name], want.Rules, func(have []byte, want Rule) bool { return bytes.Equal(have, want.Tag()) }) {
			return fmt.Sprintf("rules of chain %s of table %s differ", want.Name, s.Table.Name), nil
		}
	}
	for _, want := range s.Sets {
		if want.Filled {
			continue
		}
		have, err := c.GetSetElements(want.Set)
		if err != nil {
			// GetSetElements does not wrap its error; GetSetByName does.
			if _, err := c.GetSetByName(s.Table, want.Name); errors.Is(err, unix.ENOENT) {
				return fmt.Sprintf("set %s of table %s is missing", want.Name, s.Table.Name), nil
			}
			return "", fmt.Errorf("list nftables set: %w", err)
		}
		if !sameElements(have, want.Elements) {
			return fmt.Sprintf("elements of %s of table %s differ", want.Name, s.Table.Name), nil
		}
	}
	return "", nil
}

// ruleTags returns the tags of a table's rules, in order, by chain. Rules added by others have no tag.
func ruleTags(ns netns.NsHandle, t *nftables.Table) (map[string][][]byte, error) {
	conn, err := mdnetlink.Dial(unix.NETLINK_NETFILTER, &mdnetlink.Config{NetNS: int(ns)})
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	defer conn.Close() //nolint:errcheck // all replies were read
	table, err := mdnetlink.MarshalAttributes([]mdnetlink.Attribute{{Type: unix.NFTA_RULE_TABLE, Data: append([]byte(t.Name), 0)}})
	if err != nil {
		return nil, fmt.Errorf("list nftables rules: %w", err)
	}
	replies, err := conn.Execute(mdnetlink.Message{
		Header: mdnetlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETRULE, Flags: mdnetlink.Request | mdnetlink.Dump},
		Data:   append([]byte{byte(t.Family), unix.NFNETLINK_V0, 0, 0}, table...),
	})
	if err != nil {
		return nil, fmt.Errorf("list nftables rules: %w", err)
	}
	out := map[string][][]byte{}
	for _, m := range replies {
		attrs, err := mdnetlink.UnmarshalAttributes(m.Data[min(4, len(m.Data)):])
		if err != nil {
			return nil, fmt.Errorf("read nftables rules: %w", err)
		}
		var chain string
		var tag []byte
		for _, a := range attrs {
			switch a.Type {
			case unix.NFTA_RULE_CHAIN:
				chain = strings.TrimRight(string(a.Data), "\x00")
			case unix.NFTA_RULE_USERDATA:
				tag = userdata.Get(a.Data, userdata.TypeComment)
			}
		}
		out[chain] = append(out[chain], tag)
	}
	return out, nil
}

func sameHook(a, b *nftables.Chain) bool {
	if (a.Hooknum == nil) != (b.Hooknum == nil) {
		return false
	}
	return a.Hooknum == nil || *a.Hooknum == *b.Hooknum && *a.Priority == *b.Priority && a.Type == b.Type
}

func sameElements(a, b []nftables.SetElement) bool {
	verdict := len(b) > 0 && b[0].VerdictData != nil
	key := func(e nftables.SetElement) string {
		to := string(e.Val)
		switch {
		case e.VerdictData != nil:
			to = e.VerdictData.Chain
		case verdict && len(to) > 12: // as read: two attributes, the second of which names the chain
			to = strings.TrimRight(to[12:], "\x00")
		}
		return string(e.Key) + "\x00" + to
	}
	had := map[string]bool{}
	for _, e := range a {
		had[key(e)] = true
	}
	for _, e := range b {
		if !had[key(e)] {
			return false
		}
	}
	return len(a) == len(b)
}

// Remove deletes the table, if it is there.
func (s *Ruleset) Remove(ns netns.NsHandle) error {
	c, err := Open(ns)
	if err != nil {
		return err
	}
	c.DelTable(s.Table)
	if err := c.Flush(); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("remove nftables rules: %w", err)
	}
	return nil
}
