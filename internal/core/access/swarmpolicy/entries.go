package swarmpolicy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

func sections() []section {
	type p = skepv1.SwarmPolicy
	return []section{
		list[*skepv1.Team]{Teams, func(p *p) *[]*skepv1.Team { return &p.Teams }, describeTeam, readTeam},
		list[*skepv1.PolicyUser]{Users, func(p *p) *[]*skepv1.PolicyUser { return &p.Users }, describeUser, readUser},
		list[string]{Allow, func(p *p) *[]string { return &p.Allow }, func(c string) Entry { return Entry{Name: c} }, ReadConsent},
		list[*skepv1.RuleSetting]{Admission, func(p *p) *[]*skepv1.RuleSetting { return &p.Admission }, describeRule, admissionrules.Read},
		list[*skepv1.StackLimit]{Limits, func(p *p) *[]*skepv1.StackLimit { return &p.Limits }, describeLimit, readLimit},
		list[*skepv1.StackDefaults]{Defaults, func(p *p) *[]*skepv1.StackDefaults { return &p.Defaults }, describeDefaults, readDefaults},
		list[*skepv1.TrustRule]{Trust, func(p *p) *[]*skepv1.TrustRule { return &p.Trust }, describeTrust, readTrust},
		list[*skepv1.ClosedNetworks]{
			ClosedNetworks, func(p *p) *[]*skepv1.ClosedNetworks { return &p.ClosedNetworks }, describeClosed, readClosed,
		},
		list[*skepv1.OutwardRule]{Egress, func(p *p) *[]*skepv1.OutwardRule { return &p.Egress }, describeEgress, readEgress},
		list[*skepv1.HostGrant]{Hosts, func(p *p) *[]*skepv1.HostGrant { return &p.Hosts }, describeGrant, readGrant},
		list[*skepv1.StackGrant]{Grants, func(p *p) *[]*skepv1.StackGrant { return &p.Grants }, describeStackGrant, grants.Read},
	}
}

func fold(name string) string { return strings.ToLower(name) }

const separator = "; "

// settings joins the parts that are not empty.
func settings(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), separator)
}

// labeled returns a label followed by a list, or "" if the list is empty.
func labeled(label string, items ...string) string {
	if text := strings.Join(items, ", "); text != "" {
		return label + " " + text
	}
	return ""
}

func mode(warn bool) string {
	if warn {
		return "warn only"
	}
	return ""
}

// within appends a rule's scope to its name.
func within(name, team, stack string) string {
	if team == "" && stack == "" {
		return name
	}
	return name + " for " + teams.Describe(team, stack)
}

// readScope validates the scope of a rule, and normalizes the team's name.
func readScope(what string, team *string, stack string) error {
	switch *team = fold(*team); {
	case *team != "" && stack != "":
		return model.Invalidf("%s: it is for both team %s and stack %s: name only one", what, *team, stack)
	case stack != "" && !stackname.Valid(stack):
		return model.Invalidf("%s: %q is not a valid stack name: give it as `skep ls` shows it, without patterns", what, stack)
	}
	return nil
}

func describeTeam(t *skepv1.Team) Entry {
	return Entry{Name: t.GetName(), Team: t.GetName(), Settings: settings(
		labeled("stacks", t.GetStacks()...), labeled("budget", quotas.Describe(t.GetBudget())), labeled("budget:", mode(t.GetWarn())),
		labeled("nodes", t.GetNodes()...), labeled("task limits", DescribeTaskLimits(t.GetTaskLimits())),
		labeled("secret drivers", t.GetSecretDrivers()...),
	)}
}

// DescribeTaskLimits lists the limits that are set, as in "cpus 0.5, pids 100".
func DescribeTaskLimits(l *skepv1.TaskLimits) string {
	var parts []string
	if n := l.GetNanoCpus(); n != 0 {
		parts = append(parts, "cpus "+quotas.CPUs.Exact(n))
	}
	if n := l.GetMemoryBytes(); n != 0 {
		parts = append(parts, "memory "+quotas.Memory.Exact(n))
	}
	if n := l.GetPids(); n != 0 {
		parts = append(parts, fmt.Sprint("pids ", n))
	}
	return strings.Join(parts, ", ")
}

// The smallest limits with which a container can start.
const (
	minNanoCPUs = 1e7
	minMemory   = 6 << 20
)

func readTeam(t *skepv1.Team) (*skepv1.Team, error) {
	if !stackname.Valid(t.GetName()) {
		return nil, model.Invalidf("team %q: a name has letters, digits and ._-, and begins and ends with a letter or digit", t.GetName())
	}
	t.Name, t.Stacks = fold(t.GetName()), stackname.Keys(t.GetStacks())
	what := "team " + t.GetName()
	if len(t.GetStacks()) == 0 {
		return nil, model.Invalidf("%s has no stacks: name at least one, whether or not it is deployed yet", what)
	}
	for _, stack := range t.GetStacks() {
		if err := readScope(what, new(string), cmp.Or(stack, " ")); err != nil {
			return nil, err
		}
	}
	for i, text := range t.GetNodes() {
		parsed, err := constraint.ParseConstraints([]string{text})
		if err == nil && !parsed[0].Known() {
			err = errors.New("its key must be node.id, node.hostname, node.ip, node.role, node.platform.os, node.platform.arch, " +
				"node.labels.NAME or engine.labels.NAME")
		}
		if err != nil {
			return nil, model.Invalidf("%s: %q is not a constraint like node.labels.team==%s: %v", what, text, t.GetName(), err)
		}
		t.Nodes[i] = strings.TrimSpace(text)
	}
	l := t.GetTaskLimits()
	hasTooFewCPUs := l.GetNanoCpus() != 0 && l.GetNanoCpus() < minNanoCPUs
	hasTooLittleMemory := l.GetMemoryBytes() != 0 && l.GetMemoryBytes() < minMemory
	if hasTooFewCPUs || hasTooLittleMemory || l.GetPids() < 0 {
		return nil, model.Invalidf("%s: no task can start with the limits %s: allow at least 0.01 CPUs and 6m", what, DescribeTaskLimits(l))
	}
	if DescribeTaskLimits(l) == "" {
		t.TaskLimits = nil
	}
	if quotas.Describe(t.GetBudget()) == "" {
		t.Budget, t.Warn = nil, false
	}
	slices.Sort(t.GetSecretDrivers())
	t.SecretDrivers = slices.Compact(t.GetSecretDrivers())
	return t, checkAmounts(what, t.GetBudget())
}

func checkAmounts(what string, m *skepv1.Amounts) error {
	for _, a := range quotas.Amounts() {
		if n, _ := a.Of(m); n < 0 {
			return model.Invalidf("%s: the limit of %s cannot be negative", what, a)
		}
	}
	return nil
}

func describeUser(u *skepv1.PolicyUser) Entry {
	scope := settings(labeled("teams", u.GetTeams()...), labeled("stacks", u.GetStacks()...))
	sso := labeled("sso", signin.DescribeRule(u.GetSso()))
	return Entry{Name: u.GetName(), Settings: settings(u.GetRole(), cmp.Or(scope, "the whole swarm"), sso)}
}

func userEntry(u *skepv1.User) *skepv1.PolicyUser {
	return &skepv1.PolicyUser{Name: u.GetName(), Role: u.GetRole(), Teams: u.GetTeams(), Stacks: u.GetStacks(), Sso: u.GetSso()}
}

func readUser(given *skepv1.PolicyUser) (*skepv1.PolicyUser, error) {
	u := &skepv1.User{Name: given.GetName(), Role: fold(given.GetRole()), Teams: given.GetTeams(), Stacks: given.GetStacks()}
	err := users.Check(u)
	if err == nil && given.GetSso() != nil {
		u.Sso, err = signin.ReadRule(u.GetName(), given.GetSso())
	}
	return userEntry(u), err
}

// ReadConsent validates the name of a host access permission.
func ReadConsent(name string) (string, error) {
	var names []string
	for _, c := range containeropt.Consents() {
		names = append(names, string(c))
	}
	if !slices.Contains(names, name) {
		return "", model.Invalidf("there is no consent %q: choose from %s", name, strings.Join(names, ", "))
	}
	return name, nil
}

// denies returns a function that selects the swarm-wide setting of the rule that denies a host access permission.
func denies(consent string) func(*skepv1.RuleSetting) bool {
	r, _ := admissionrules.ForConsent(containeropt.Consent(consent))
	return func(set *skepv1.RuleSetting) bool { return set.GetRule() == r.Name && set.GetTeam() == "" }
}

func describeRule(r *skepv1.RuleSetting) Entry {
	return Entry{Name: within(r.GetRule(), r.GetTeam(), ""), Team: r.GetTeam(), Settings: settings(
		strings.Join(r.GetValues(), " "), labeled("only", r.GetStacks()...), labeled("except", r.GetExcept()...), mode(r.GetWarn()),
	)}
}

func describeLimit(l *skepv1.StackLimit) Entry {
	return Entry{Name: "stack " + l.GetStack(), Stack: l.GetStack(), Settings: settings(quotas.Describe(l.GetMost()), mode(l.GetWarn()))}
}

func readLimit(l *skepv1.StackLimit) (*skepv1.StackLimit, error) {
	if !stackname.Valid(l.GetStack()) || strings.Contains(l.GetStack(), ".") {
		return nil, model.Invalidf(
			"%q is not the name of a stack: it has letters, digits, - and _ only, and begins and ends with a letter or digit", l.GetStack())
	}
	if quotas.Describe(l.GetMost()) == "" {
		return nil, model.Invalidf("stack %s would have no limits: set one with --cpus, --memory, --tasks or --ports, "+
			"or lift all with `skep limit rm %[1]s`", l.GetStack())
	}
	return l, checkAmounts("stack "+l.GetStack(), l.GetMost())
}

// A scope can have enforced defaults and network rules beside others that only warn, so their mode is part of the name.
func describeDefaults(d *skepv1.StackDefaults) Entry {
	return Entry{
		Name: settings(teams.Describe(d.GetTeam(), d.GetStack()), mode(d.GetWarn())), Team: d.GetTeam(), Stack: d.GetStack(),
		Settings: strings.Join(d.GetValues(), ", "),
	}
}

func readDefaults(d *skepv1.StackDefaults) (*skepv1.StackDefaults, error) {
	h, err := containeropt.ReadHardening(d.GetValues())
	if err != nil {
		return nil, err
	}
	d.Values = h.Values()
	if len(d.GetValues()) == 0 {
		return nil, model.Invalidf("the defaults for %s have no options: name some, such as read-only", teams.Describe(d.GetTeam(), d.GetStack()))
	}
	return d, readScope("defaults", &d.Team, d.GetStack())
}

func describeTrust(r *skepv1.TrustRule) Entry {
	var keys []string
	for _, k := range r.GetKeys() {
		keys = append(keys, k.GetName()+" ("+signatures.Fingerprint(k)+")")
	}
	return Entry{
		Name: within(r.GetImages(), r.GetTeam(), r.GetStack()), Team: r.GetTeam(), Stack: r.GetStack(),
		Settings: settings(cmp.Or(labeled("signed by", keys...), "no signature needed"), mode(r.GetWarn())),
	}
}

func readTrust(r *skepv1.TrustRule) (_ *skepv1.TrustRule, err error) {
	r.Images, err = signatures.Pattern(r.GetImages())
	if err != nil {
		return nil, err
	}
	for _, k := range r.GetKeys() {
		if err := signatures.CheckKey(k); err != nil {
			return nil, err
		}
	}
	r.Stack = stackname.Key(r.GetStack())
	return r, readScope("signature rule "+r.GetImages(), &r.Team, r.GetStack())
}

// ClosedName says which networks a rule closes.
func ClosedName(c *skepv1.ClosedNetworks) string {
	switch {
	case c.GetNetwork() != "":
		return "network " + c.GetNetwork()
	case c.GetTeam() != "" || c.GetStack() != "":
		return "networks of " + teams.Describe(c.GetTeam(), c.GetStack())
	}
	return "new networks"
}

func describeClosed(c *skepv1.ClosedNetworks) Entry {
	return Entry{Name: settings(ClosedName(c), mode(c.GetWarn())), Team: c.GetTeam(), Stack: c.GetStack()}
}

func readClosed(c *skepv1.ClosedNetworks) (*skepv1.ClosedNetworks, error) {
	switch name := c.GetNetwork(); {
	case name != "" && c.GetTeam()+c.GetStack() != "":
		return nil, model.Invalidf("closed network %s: name a network, a team or a stack, but only one", name)
	case name != "" && (!stackname.Valid(name) || name == "ingress" || netspec.PredefinedNetwork(name)):
		return nil, model.Invalidf("network %s cannot be closed: name a network that services have in common", name)
	}
	return c, readScope("closed networks", &c.Team, c.GetStack())
}

func describeEgress(r *skepv1.OutwardRule) Entry {
	return Entry{
		Name: settings(teams.Describe(r.GetTeam(), r.GetStack()), mode(r.GetWarn())), Team: r.GetTeam(), Stack: r.GetStack(),
		Settings: r.GetRule(),
	}
}

func readEgress(r *skepv1.OutwardRule) (*skepv1.OutwardRule, error) {
	o, err := netpolicy.ParseEgress(r.GetRule())
	if err != nil {
		return nil, model.Invalidf("the rule %s: %v", r.GetRule(), err)
	}
	if o.Unrestricted() {
		return nil, model.Invalidf("the egress rule for %s restricts nothing: remove it, or write none or a list of addresses",
			teams.Describe(r.GetTeam(), r.GetStack()))
	}
	return r, readScope("egress rule", &r.Team, r.GetStack())
}
