package nft

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Change writes only the differences between the current ruleset and to, in one transaction. If the kernel's rules
// differ from what was expected, all rules are rewritten.
func (w *Watched) Change(ns netns.NsHandle, to *Ruleset) error {
	from := w.Rules
	w.Want(to)
	if from == nil {
		return w.Write(ns)
	}
	c, err := Open(ns)
	if err != nil {
		return err
	}
	changed, err := from.change(c, to)
	if err != nil || !changed {
		return err
	}
	w.gen = 0
	if c.Flush() != nil {
		return w.Write(ns)
	}
	return nil
}

// Follow syncs the kernel with a ruleset that may have changed since the last call, writing only the differences. It
// compares the whole table during a full comparison, and whenever the previous ruleset may not be in the kernel: until
// a repair has succeeded, and after one has failed.
func (w *Watched) Follow(ns netns.NsHandle, to *Ruleset, x *kernel.Report, what string) (err error) {
	if x.Repair {
		defer func() { w.applied = err == nil }()
	}
	if w.applied && x.Repair {
		if err := w.Change(ns, to); err != nil {
			return err
		}
	}
	if w.applied && !x.Whole {
		return nil
	}
	w.Want(to)
	return w.Ensure(ns, x, what)
}

// change adds the operations that turn s into to, a ruleset of the same table, to a transaction. Order matters:
// objects must exist before they are referenced, and be unreferenced before they are deleted.
func (s *Ruleset) change(c *nftables.Conn, to *Ruleset) (changed bool, err error) {
	hadSets, hadChains := map[string]*Set{}, map[string]*Chain{}
	for _, set := range s.Sets {
		hadSets[set.Name] = set
	}
	for _, ch := range s.Chains {
		hadChains[ch.Name] = ch
	}
	had := map[string][]nftables.SetElement{}
	for _, set := range to.Sets {
		if old := hadSets[set.Name]; old != nil {
			had[set.Name] = old.Elements
			delete(hadSets, set.Name)
			continue
		}
		if err := addSet(c, set.Set, nil); err != nil {
			return false, fmt.Errorf("make nftables set %s: %w", set.Name, err)
		}
		changed = true
	}
	var write []*Chain
	for _, ch := range to.Chains {
		had := hadChains[ch.Name]
		delete(hadChains, ch.Name)
		switch {
		case had == nil:
			c.AddChain(ch.Chain)
		case slices.EqualFunc(had.Rules, ch.Rules, func(a, b Rule) bool { return bytes.Equal(a.Tag(), b.Tag()) }):
			continue
		default:
			c.FlushChain(ch.Chain)
		}
		write = append(write, ch)
	}
	for _, set := range to.Sets {
		some, err := ChangeElements(c, set.Set, had[set.Name], set.Elements)
		if err != nil {
			return false, err
		}
		changed = changed || some
	}
	for _, ch := range write {
		for _, r := range ch.Rules {
			if err := r.Add(c, ch.Chain); err != nil {
				return false, err
			}
		}
	}
	for _, ch := range s.Chains { // in an order that is always the same
		if hadChains[ch.Name] != nil {
			c.FlushChain(ch.Chain)
		}
	}
	for _, set := range s.Sets {
		if hadSets[set.Name] != nil {
			c.DelSet(set.Set)
		}
	}
	for _, ch := range s.Chains {
		if hadChains[ch.Name] != nil {
			c.DelChain(ch.Chain)
		}
	}
	return changed || len(write)+len(hadSets)+len(hadChains) > 0, nil
}

// ChangeElements adds the operations that turn a set's elements from had into want to a transaction, and reports whether
// there are any.
func ChangeElements(c *nftables.Conn, set *nftables.Set, had, want []nftables.SetElement) (bool, error) {
	add, remove := diffElements(had, want)
	for some := range slices.Chunk(remove, MaxElements) {
		if err := c.SetDeleteElements(set, some); err != nil {
			return false, fmt.Errorf("delete from nftables set %s: %w", set.Name, err)
		}
	}
	for some := range slices.Chunk(add, MaxElements) {
		if err := c.SetAddElements(set, some); err != nil {
			return false, fmt.Errorf("fill nftables set %s: %w", set.Name, err)
		}
	}
	return len(add)+len(remove) > 0, nil
}

// diffElements returns the elements to add and remove to turn had into want. An element whose value changed is in
// both lists.
func diffElements(had, want []nftables.SetElement) (add, remove []nftables.SetElement) {
	text := func(e nftables.SetElement) string {
		to := string(e.Val)
		if e.VerdictData != nil {
			to = e.VerdictData.Chain
		}
		return string(e.Key) + "\x00" + to
	}
	old := make(map[string]bool, len(had))
	for _, e := range had {
		old[text(e)] = true
	}
	for _, e := range want {
		if k := text(e); old[k] {
			delete(old, k)
		} else {
			add = append(add, e)
		}
	}
	for _, e := range had {
		if old[text(e)] {
			remove = append(remove, e)
		}
	}
	return add, remove
}
