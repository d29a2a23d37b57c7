package swarmpolicy

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
)

// The names of the sections, as in a policy file.
const (
	Teams          = "teams"
	Users          = "users"
	Allow          = "allow"
	Admission      = "admission"
	Limits         = "limits"
	Defaults       = "defaults"
	Trust          = "trust"
	ClosedNetworks = "closed-networks"
	Egress         = "egress"
	Hosts          = "hosts"
	Grants         = "grants"
)

// Entry describes one entry of a policy.
type Entry struct {
	// Name identifies the entry within its section. Settings is the rest of it; equal entries have equal settings.
	Section, Name, Settings string
	// Team and Stack are the entry's scope. Both are empty if it concerns the whole swarm.
	Team, Stack string
}

// entryKey returns the form in which the names of a section's entries are compared. Paths and volumes are case-sensitive.
func entryKey(section, name string) string {
	if section == Grants {
		return name
	}
	return fold(name)
}

// EntryError is an error in the entry at an index of a section.
type EntryError struct {
	Section string
	Index   int
	Err     error
}

// Error returns the text of Err.
func (e *EntryError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *EntryError) Unwrap() error { return e.Err }

// section is the part of a policy with one kind of entries.
type section interface {
	title() string
	entries(p *skepv1.SwarmPolicy) []Entry
	normalize(p, stored *skepv1.SwarmPolicy) error
	replace(p, from *skepv1.SwarmPolicy)
	remove(p *skepv1.SwarmPolicy, which func(Entry) bool)
	sort(p *skepv1.SwarmPolicy)
}

// list implements section for entries of type T.
type list[T any] struct {
	name     string
	field    func(p *skepv1.SwarmPolicy) *[]T
	describe func(T) Entry
	// read validates an entry and returns its normal form. It may modify its argument.
	read func(T) (T, error)
}

func (l list[T]) title() string { return l.name }

func (l list[T]) entries(p *skepv1.SwarmPolicy) []Entry {
	var out []Entry
	for _, item := range *l.field(p) {
		e := l.describe(item)
		e.Section = l.name
		out = append(out, e)
	}
	return out
}

func (l list[T]) normalize(p, stored *skepv1.SwarmPolicy) error {
	had := map[Entry]bool{}
	for _, item := range *l.field(stored) {
		had[l.describe(item)] = true
	}
	var errs []error
	items, seen := *l.field(p), map[string]bool{}
	for i, item := range items {
		var err error
		if !had[l.describe(item)] {
			item, err = l.read(item)
		}
		if err == nil {
			key := entryKey(l.name, l.describe(item).Name)
			items[i] = item
			if seen[key] {
				err = model.Invalidf("section %s has two entries for %s: merge them", l.name, l.describe(item).Name)
			}
			seen[key] = true
		}
		if err != nil {
			errs = append(errs, &EntryError{l.name, i, err})
		}
	}
	return errors.Join(errs...)
}

func (l list[T]) replace(p, from *skepv1.SwarmPolicy) { *l.field(p) = *l.field(from) }

func (l list[T]) remove(p *skepv1.SwarmPolicy, which func(Entry) bool) {
	*l.field(p) = slices.DeleteFunc(*l.field(p), func(item T) bool { return which(l.describe(item)) })
}

func (l list[T]) sort(p *skepv1.SwarmPolicy) {
	slices.SortStableFunc(*l.field(p), func(a, b T) int {
		x, y := l.describe(a), l.describe(b)
		return cmp.Or(cmp.Compare(x.Team, y.Team), cmp.Compare(x.Stack, y.Stack), cmp.Compare(x.Name, y.Name))
	})
}

// Sections returns the names of all sections, in the order in which they are shown.
func Sections() []string {
	var names []string
	for _, s := range sections() {
		names = append(names, s.title())
	}
	return names
}

// Entries describes all entries of a policy.
func Entries(p *skepv1.SwarmPolicy) []Entry {
	var all []Entry
	for _, s := range sections() {
		all = append(all, s.entries(p)...)
	}
	return all
}

// Normalize validates each entry of p by itself, and gives it its normal form. It skips the entries that stored has, so
// that what an older version accepted blocks no other change. The error joins an EntryError for each invalid entry.
func Normalize(p, stored *skepv1.SwarmPolicy) error {
	var errs []error
	for _, s := range sections() {
		errs = append(errs, s.normalize(p, stored))
	}
	return errors.Join(errs...)
}

// Replace replaces the named sections of p by those of from, whose other sections must be empty.
//
// A host access permission and the rule that denies it exclude each other. If only one of their sections is replaced, it
// prevails over the other.
func Replace(p, from *skepv1.SwarmPolicy, names []string) error {
	for _, name := range names {
		if !slices.Contains(Sections(), name) {
			return model.Invalidf("a policy has no section %q", name)
		}
	}
	for _, s := range sections() {
		if slices.Contains(names, s.title()) {
			s.replace(p, from)
		} else if len(s.entries(from)) > 0 {
			return model.Invalidf("section %s has entries, but is not among the sections to replace", s.title())
		}
	}
	if !slices.Contains(names, Allow) {
		p.Allow = slices.DeleteFunc(p.GetAllow(), func(consent string) bool { return slices.ContainsFunc(p.GetAdmission(), denies(consent)) })
	} else if !slices.Contains(names, Admission) {
		for _, consent := range p.GetAllow() {
			p.Admission = slices.DeleteFunc(p.GetAdmission(), denies(consent))
		}
	}
	return nil
}

// RemoveTeam removes a team and its rules from p.
func RemoveTeam(p *skepv1.SwarmPolicy, team string) {
	for _, s := range sections() {
		s.remove(p, func(e Entry) bool { return e.Team == team })
	}
	for _, rule := range p.GetAdmission() {
		rule.Except = slices.DeleteFunc(rule.GetExcept(), func(to string) bool { return fold(to) == teams.Prefix+team })
	}
}

// Diff returns the entries that differ between two policies, by section.
func Diff(before, after *skepv1.SwarmPolicy) []*skepv1.PolicyChange {
	var changes []*skepv1.PolicyChange
	for _, s := range sections() {
		gone := map[string]Entry{}
		for _, e := range s.entries(before) {
			gone[entryKey(e.Section, e.Name)] = e
		}
		for _, e := range s.entries(after) {
			switch old, had := gone[entryKey(e.Section, e.Name)]; {
			case !had:
				changes = append(changes, &skepv1.PolicyChange{Section: e.Section, Name: e.Name, Action: "add", To: e.Settings})
			case old.Settings != e.Settings:
				changes = append(changes, &skepv1.PolicyChange{
					Section: e.Section, Name: e.Name, Action: "change", From: without(old.Settings, e.Settings), To: without(e.Settings, old.Settings),
				})
			}
			delete(gone, entryKey(e.Section, e.Name))
		}
		for _, e := range s.entries(before) {
			if _, removed := gone[entryKey(e.Section, e.Name)]; removed {
				changes = append(changes, &skepv1.PolicyChange{Section: e.Section, Name: e.Name, Action: "remove", From: e.Settings})
			}
		}
	}
	return changes
}

// without returns the parts of an entry's settings that the other settings do not have.
func without(text, other string) string {
	same := strings.Split(other, separator)
	return settings(slices.DeleteFunc(strings.Split(text, separator), func(part string) bool { return slices.Contains(same, part) })...)
}

// ChangeText describes a change in one line.
func ChangeText(c *skepv1.PolicyChange) string {
	text := c.GetAction() + " " + c.GetSection() + ": " + c.GetName()
	switch {
	case c.GetAction() == "change":
		return text + ": " + cmp.Or(c.GetFrom(), "nothing") + " -> " + cmp.Or(c.GetTo(), "nothing")
	case c.GetFrom()+c.GetTo() != "":
		return text + ": " + c.GetFrom() + c.GetTo()
	}
	return text
}
