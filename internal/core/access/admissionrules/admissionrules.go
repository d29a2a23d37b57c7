// Package admissionrules implements admission control for services. It defines the built-in rules: what each rejects, what
// users can write instead, and what nodes must check themselves. An administrator chooses which rules are enabled, in
// which mode, and for which stacks. Consents to privileges that Docker's services cannot have are rules too.
//
// Its checks are pure functions of a service spec and the swarm's settings, and it keeps no state. Callers store the
// settings, run the checks inside writes, and report the findings to users.
package admissionrules

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// Mode says what happens to a service that breaks a rule.
type Mode string

// The modes.
const (
	Off     Mode = "off"
	Warn    Mode = "warn"
	Enforce Mode = "enforce"
)

// Set says which rules apply, and how. The zero value is that of a new swarm.
type Set struct {
	// Admission holds the configured rules; nil if there are none.
	Admission *skepv1.AdmissionRules
	// Allowed are the consents granted for the whole swarm. Their rules are off.
	Allowed []containeropt.Consent
	// HostNetwork is the ID of the "host" network, or "" if there is none.
	HostNetwork string
	// Teams says who owns a service, and has the rules of the teams.
	Teams teams.Owners

	// kind is what is being checked, if not a service: a container or a secret.
	kind string
}

// Of returns the rules that apply in a swarm.
func Of(s *store.Snapshot) Set {
	return Set{
		Admission: s.Admission(), Allowed: s.Consents(), HostNetwork: s.Whole().IDByName(model.Networks, hostNetwork), Teams: teams.Of(s),
	}
}

// FromPolicy returns the rules of a whole policy.
func FromPolicy(p *skepv1.SwarmPolicy) Set {
	s := Set{Admission: new(skepv1.AdmissionRules), Teams: teams.New(p)}
	for _, setting := range p.GetAdmission() {
		if setting.GetTeam() == "" {
			s.Admission.Rules = append(s.Admission.Rules, setting)
		}
	}
	for _, name := range p.GetAllow() {
		s.Allowed = append(s.Allowed, containeropt.Consent(name))
	}
	return s
}

// FromInfo reconstructs a Set from an API listing of the rules, and the teams that they refer to.
func FromInfo(list []*skepv1.PolicyInfo, known []*skepv1.Team) Set {
	whole := &skepv1.SwarmPolicy{Teams: known}
	for _, p := range list {
		if p.GetMode() != string(Off) {
			whole.Admission = append(whole.Admission, &skepv1.RuleSetting{
				Rule: p.GetRule(), Values: p.GetValues(), Warn: p.GetMode() == string(Warn), Stacks: p.GetStacks(), Except: p.GetExcept(),
				Team: p.GetTeam(),
			})
		} else if r, err := ByName(p.GetRule()); err == nil && r.Consent != "" {
			whole.Allow = append(whole.Allow, string(r.Consent))
		}
	}
	return FromPolicy(whole)
}

// Equal reports whether two sets have the same settings.
func (s Set) Equal(o Set) bool {
	return s.HostNetwork == o.HostNetwork && slices.Equal(s.Allowed, o.Allowed) && proto.Equal(s.Admission, o.Admission) &&
		s.Teams.Equal(o.Teams)
}

// Setting returns a rule's swarm-wide configuration, or nil if it has not been set.
func (s Set) Setting(rule string) *skepv1.RuleSetting {
	for _, r := range s.Admission.GetRules() {
		if r.GetRule() == rule {
			return r
		}
	}
	return nil
}

// Settings returns the settings of a rule that are in effect: the swarm's, then those of teams. A consent rule is in
// effect without a setting until its consent is granted.
func (s Set) Settings(r Rule) []*skepv1.RuleSetting {
	var list []*skepv1.RuleSetting
	switch set := s.Setting(r.Name); {
	case r.Consent != "" && slices.Contains(s.Allowed, r.Consent):
	case set != nil:
		list = append(list, set)
	case r.Consent != "":
		list = append(list, &skepv1.RuleSetting{Rule: r.Name})
	}
	for _, set := range s.Teams.Policy().GetAdmission() {
		if set.GetRule() == r.Name && set.GetTeam() != "" {
			list = append(list, set)
		}
	}
	return list
}

// Covers reports whether a setting applies to the object with a name.
func (s Set) Covers(set *skepv1.RuleSetting, name string) bool {
	named := func(n string) bool { return stackname.Same(n, name) || stackname.Contains(n, name) }
	return s.Teams.Restricts(set.GetTeam(), "", name) && (len(set.GetStacks()) == 0 || slices.ContainsFunc(set.GetStacks(), named)) &&
		!slices.ContainsFunc(set.GetExcept(), func(to string) bool { return s.Teams.Grants(to, name) })
}

// ModeOf returns the mode of a setting.
func ModeOf(set *skepv1.RuleSetting) Mode {
	if set.GetWarn() {
		return Warn
	}
	return Enforce
}

// Mode returns the strictest mode in which a rule applies to a service, by the service's name.
func (s Set) Mode(r Rule, service string) Mode {
	mode := Off
	for _, set := range s.Settings(r) {
		if mode != Enforce && s.Covers(set, service) {
			mode = ModeOf(set)
		}
	}
	return mode
}

// Consents returns the consents granted to the service with a name.
func (s Set) Consents(service string) []containeropt.Consent {
	var given []containeropt.Consent
	for _, c := range containeropt.Consents() {
		if s.Mode(Rule{Name: consentRuleName(c), Consent: c}, service) != Enforce {
			given = append(given, c)
		}
	}
	return given
}

// Finding is one violation of a rule.
type Finding struct {
	Rule string
	// Team is the team whose setting of the rule is violated; "" for the swarm's.
	Team string
	// What breaks the rule: "image nginx:latest".
	What string
	// Instead says what to do about it: "write a tag like nginx:1.29".
	Instead string
	// Refused reports whether the violation rejects the service. Otherwise it is a warning.
	Refused bool

	// Findings of a rule with the same key describe the same violation. A greater amount is a worse violation.
	key    string
	amount int64
	// consent is the missing consent, for consent rules.
	consent containeropt.Consent
	// kind is what the finding is about, if not a service: a container or a secret.
	kind string
}

// Text returns the user-facing message for a finding about the object with a name.
func (f Finding) Text(service string) string {
	if f.kind != "" {
		return f.kind + strings.TrimPrefix(f.text(service), "service")
	}
	return f.text(service)
}

func (f Finding) text(service string) string {
	switch {
	case f.Refused && f.consent != "" && f.Team == "":
		return fmt.Sprintf("service %s: %s needs an administrator's consent, which this swarm has not given: run `skep allow %s`",
			service, f.What, f.consent)
	case f.Refused:
		return fmt.Sprintf("service %s: rule %s refuses %s: %s, or ask an admin for an exception (skep policy set %s --except)", service,
			f.ruleName(), f.What, f.Instead, f.Rule)
	default:
		return fmt.Sprintf("service %s: rule %s warns of %s: %s", service, f.ruleName(), f.What, f.Instead)
	}
}

func (f Finding) ruleName() string {
	if f.Team != "" {
		return f.Rule + " of team " + f.Team
	}
	return f.Rule
}

// Check returns a service's violations of the rules that apply to it. old is the spec before an update, or nil for a
// new service. Existing violations do not reject an update; otherwise the service could be neither fixed step by step
// nor scaled down.
func (s Set) Check(old, spec *api.ServiceSpec) []Finding {
	var out []Finding
	for _, r := range Rules() {
		out = append(out, s.check(r, old, spec)...)
	}
	return out
}

func (s Set) check(r Rule, old, spec *api.ServiceSpec) []Finding {
	var out []Finding
	for _, set := range s.Settings(r) {
		if !s.Covers(set, spec.GetAnnotations().GetName()) {
			continue
		}
		values := r.ValuesOf(set)
		found := r.find(s, spec, values)
		var had []Finding
		if len(found) > 0 && old != nil && (r.Consent == "" || sameTasks(old, spec)) {
			had = r.find(s, old, values)
		}
		for _, f := range found {
			f.Rule, f.Team, f.consent, f.kind = r.Name, set.GetTeam(), r.Consent, s.kind
			f.Refused = !set.GetWarn() && !slices.ContainsFunc(had, func(h Finding) bool { return h.key == f.key && h.amount >= f.amount })
			out = append(out, f)
		}
	}
	return out
}

// sameTasks reports whether an update leaves a service's tasks unchanged. New tasks would need consent again.
func sameTasks(old, spec *api.ServiceSpec) bool {
	return containeropt.SameOptions(old.GetAnnotations().GetLabels(), spec.GetAnnotations().GetLabels()) &&
		proto.Equal(model.TemplateOf(old), model.TemplateOf(spec))
}

// ValuesOf returns the values of one of the rule's settings, or its defaults.
func (r Rule) ValuesOf(set *skepv1.RuleSetting) []string {
	if values := set.GetValues(); len(values) > 0 {
		return values
	}
	return r.Default
}

// Refusal returns the error for a service that the findings reject, or nil if they do not.
func Refusal(service string, found []Finding) error {
	var texts []string
	for _, f := range found {
		if f.Refused {
			texts = append(texts, f.Text(service))
		}
	}
	if len(texts) == 0 {
		return nil
	}
	return model.Errorf(model.Denied, "%s", strings.Join(texts, "\n"))
}

// Warnings returns the messages of the findings that do not reject the service.
func Warnings(service string, found []Finding) []string {
	var texts []string
	for _, f := range found {
		if !f.Refused {
			texts = append(texts, f.Text(service))
		}
	}
	return texts
}
