package swarmpolicy

import (
	"cmp"
	"io"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Read returns a swarm's policy, sorted. The caller owns it. Users who sign in with a link are not part of it: they
// expire, and cannot be restored from a file.
func Read(s *store.Snapshot) *skepv1.SwarmPolicy {
	p := cmp.Or(store.PolicyRecord().Get(s), new(skepv1.SwarmPolicy))
	for _, u := range users.Users(s) {
		if users.LinkOf(u) == nil {
			p.Users = append(p.Users, userEntry(u))
		}
	}
	for _, c := range s.Consents() {
		p.Allow = append(p.Allow, string(c))
	}
	p.Admission = append(p.Admission, s.Admission().GetRules()...)
	for _, rule := range p.GetAdmission() {
		rule.Spared = nil // Write derives them
	}
	p.Limits, p.Trust = quotas.All(s), append(p.Trust, signatures.Rules(s)...)
	defaults := s.Defaults()
	for _, stack := range slices.Sorted(maps.Keys(defaults)) {
		if defaults.Merge(stack) == stack {
			p.Defaults = append(p.Defaults, &skepv1.StackDefaults{Stack: stack, Values: defaults[stack].Values()})
		}
	}
	if s.NetPolicy().GetClosesNew() {
		p.ClosedNetworks = append(p.ClosedNetworks, new(skepv1.ClosedNetworks))
	}
	p.Egress = append(p.Egress, s.NetPolicy().GetOutward()...)
	sort(p)
	return p
}

// Export is Read for users. It also lists the networks that are closed without a rule, so that they are closed in a swarm
// to which the policy is applied.
func Export(s *store.Snapshot) *skepv1.SwarmPolicy {
	p := Read(s)
	for _, name := range ClosedWithoutRule(s) {
		p.ClosedNetworks = append(p.ClosedNetworks, &skepv1.ClosedNetworks{Network: name})
	}
	sort(p)
	return p
}

func sort(p *skepv1.SwarmPolicy) {
	for _, s := range sections() {
		s.sort(p)
	}
}

// Write validates a policy and makes it the swarm's. It writes only the records that change, and takes IDs from random.
// by is recorded as the creator of new users. Write takes over p.
func Write(tx *store.Tx, random io.Reader, p *skepv1.SwarmPolicy, by string) error {
	was, rules, owners := Read(tx.Snapshot()), admissionrules.Of(tx.Snapshot()), teams.Of(tx.Snapshot())
	if err := Normalize(p, was); err != nil {
		return model.Invalidf("%v", err)
	}
	sort(p)
	if err := checkReferences(tx.Snapshot(), p); err != nil {
		return err
	}
	if err := writeUsers(tx, random, was, p, by); err != nil {
		return err
	}
	spare(tx.Snapshot(), rules, p)
	w := writer{tx: tx, random: random, rest: &skepv1.SwarmPolicy{Teams: p.GetTeams(), Hosts: p.GetHosts(), Grants: p.GetGrants()}}
	for _, write := range []func(*skepv1.SwarmPolicy) error{w.allow, w.admission, w.limits, w.defaults, w.trust, w.networks} {
		if err := write(p); err != nil {
			return err
		}
	}
	if stored := tx.Snapshot().Policy(); !proto.Equal(w.rest, cmp.Or(stored, new(skepv1.SwarmPolicy))) {
		if err := tx.SetPolicy(random, w.rest); err != nil {
			return err
		}
	}
	if err := CheckTransfers(tx.Snapshot(), owners); err != nil {
		return err
	}
	return closeNetworks(tx, owners)
}

// spare exempts what already runs from the rules that nodes check. before has the rules as they were.
func spare(s *store.Snapshot, before admissionrules.Set, p *skepv1.SwarmPolicy) {
	after := admissionrules.FromPolicy(p)
	for _, set := range p.GetAdmission() {
		set.Spared = nil
		before.Spare(set, func(yield func(*api.Service) bool) {
			for service := range s.Services() {
				if after.Teams.Restricts(set.GetTeam(), "", model.NameOf(service)) && !yield(service) {
					return
				}
			}
		})
	}
}

func writeUsers(tx *store.Tx, random io.Reader, was, p *skepv1.SwarmPolicy, by string) error {
	for _, old := range was.GetUsers() {
		if !slices.ContainsFunc(p.GetUsers(), func(u *skepv1.PolicyUser) bool { return fold(u.GetName()) == fold(old.GetName()) }) {
			if err := users.Remove(tx, old.GetName()); err != nil {
				return err
			}
		}
	}
	for _, entry := range p.GetUsers() {
		u := cmp.Or(users.Find(tx.Snapshot(), entry.GetName()), &skepv1.User{Name: entry.GetName(), MadeBy: by})
		if users.LinkOf(u) != nil {
			return model.Errorf(model.Exists, "user %s has a link to the web UI: choose another name, or run `skep ui link rm %[1]s`", u.GetName())
		}
		u.Role, u.Teams, u.Stacks = entry.GetRole(), entry.GetTeams(), entry.GetStacks()
		if err := signin.SetRule(tx.Snapshot(), random, u, entry.GetSso()); err != nil {
			return err
		}
		if err := users.Put(tx, random, u); err != nil {
			return err
		}
	}
	return nil
}

// writer stores each section in a record of its own, as far as that can hold its entries.
// It collects the other entries in rest.
type writer struct {
	tx     *store.Tx
	random io.Reader
	rest   *skepv1.SwarmPolicy
}

// split returns the entries that the record of their section can hold, and appends the others to rest.
func split[T proto.Message](entries []T, rest *[]T) []T {
	var plain []T
	for _, e := range entries {
		if needsPolicyRecord(e) {
			*rest = append(*rest, e)
		} else {
			plain = append(plain, e)
		}
	}
	return plain
}

// needsPolicyRecord reports whether an entry has a field that is stored only in the record of the whole policy.
func needsPolicyRecord(entry proto.Message) bool {
	switch e := entry.(type) {
	case *skepv1.RuleSetting:
		return e.GetTeam() != ""
	case *skepv1.StackDefaults:
		return e.GetTeam() != "" || e.GetWarn()
	case *skepv1.OutwardRule:
		return e.GetTeam() != "" || e.GetWarn()
	case *skepv1.TrustRule:
		return e.GetTeam() != "" || e.GetStack() != "" || e.GetWarn()
	case *skepv1.ClosedNetworks:
		return e.GetTeam() != "" || e.GetStack() != "" || e.GetNetwork() != "" || e.GetWarn()
	}
	return false
}

func same[T proto.Message](a, b []T) bool {
	return slices.EqualFunc(a, b, func(x, y T) bool { return proto.Equal(x, y) })
}

func (w writer) allow(p *skepv1.SwarmPolicy) error {
	var consents []containeropt.Consent
	for _, name := range p.GetAllow() {
		consents = append(consents, containeropt.Consent(name))
	}
	if slices.Equal(consents, w.tx.Snapshot().Consents()) {
		return nil
	}
	return w.tx.SetConsents(w.random, consents)
}

func (w writer) admission(p *skepv1.SwarmPolicy) error {
	rules := slices.DeleteFunc(split(p.GetAdmission(), &w.rest.Admission), func(set *skepv1.RuleSetting) bool {
		r, err := admissionrules.ByName(set.GetRule())
		return err == nil && r.Consent != "" && proto.Equal(set, &skepv1.RuleSetting{Rule: r.Name}) // the default needs no record
	})
	if same(rules, w.tx.Snapshot().Admission().GetRules()) {
		return nil
	}
	return w.tx.SetAdmission(w.random, &skepv1.AdmissionRules{Rules: rules})
}

func (w writer) limits(p *skepv1.SwarmPolicy) error {
	for _, old := range quotas.All(w.tx.Snapshot()) {
		if !slices.ContainsFunc(p.GetLimits(), func(l *skepv1.StackLimit) bool { return stackname.Same(l.GetStack(), old.GetStack()) }) {
			if err := quotas.Remove(w.tx, old.GetStack()); err != nil {
				return err
			}
		}
	}
	for _, l := range p.GetLimits() {
		if !proto.Equal(l, quotas.Find(w.tx.Snapshot(), l.GetStack())) {
			if err := quotas.Put(w.tx, w.random, l); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w writer) defaults(p *skepv1.SwarmPolicy) error {
	defaults := containeropt.Defaults{}
	for _, d := range split(p.GetDefaults(), &w.rest.Defaults) {
		defaults[d.GetStack()], _ = containeropt.ReadHardening(d.GetValues()) // validated
	}
	if maps.EqualFunc(defaults, w.tx.Snapshot().Defaults(), func(a, b containeropt.Hardening) bool { return a.Covers(b) && b.Covers(a) }) {
		return nil
	}
	return w.tx.SetDefaults(w.random, defaults)
}

func (w writer) trust(p *skepv1.SwarmPolicy) error {
	rules := split(p.GetTrust(), &w.rest.Trust)
	if same(rules, signatures.Rules(w.tx.Snapshot())) {
		return nil
	}
	return signatures.SetRules(w.tx, w.random, rules)
}

func (w writer) networks(p *skepv1.SwarmPolicy) error {
	next := &skepv1.SwarmNetPolicy{
		ClosesNew: len(split(p.GetClosedNetworks(), &w.rest.ClosedNetworks)) > 0, Outward: split(p.GetEgress(), &w.rest.Egress),
	}
	if proto.Equal(next, w.tx.Snapshot().NetPolicy()) {
		return nil
	}
	return w.tx.SetNetPolicy(w.random, next)
}
