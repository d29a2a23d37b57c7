package policyfile

import (
	"errors"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/platform/textfile"
)

var firstLine = regexp.MustCompile(`\A(\s*#.*\n|\s*\n)*\s*(---|%YAML|[-{\["']|[^\s#]+\s*:([\s\x{a0}]|$)|[^\s#]+:[\[{])`)

// IsYAML reports whether decoded text is meant as a policy file, rather than as a list of admission rules.
func IsYAML(text []byte) bool { return firstLine.Match(text) }

// Parse reads a policy file, which textfile.Decode has decoded, and returns the request that applies it. The error lists
// every problem with its line.
func Parse(name string, text []byte) (*skepv1.ApplyPolicyRequest, error) {
	top, err := textfile.YAML(name, text)
	if err != nil {
		return nil, err
	}
	var f file
	d := &decoder{name: name}
	if top != nil {
		d.decode("the file", top, reflect.ValueOf(&f).Elem())
	}
	if err := d.err(); err != nil {
		return nil, err
	}
	req := &skepv1.ApplyPolicyRequest{}
	for section := range fieldsOf(reflect.ValueOf(f)) {
		if section.value.Kind() == reflect.Pointer && !section.value.IsNil() {
			req.Sections = append(req.Sections, section.name)
		}
	}
	if len(req.GetSections()) == 0 {
		return nil, fmt.Errorf("%s has no section, such as teams or admission: `skep policy export --all` writes an example", name)
	}
	var errs []error
	req.Policy, errs = f.policy()
	if len(errs) == 0 {
		errs = flatten(swarmpolicy.Normalize(req.GetPolicy(), new(skepv1.SwarmPolicy)))
	}
	for _, err := range errs[:min(len(errs), maxSought)] {
		d.refuse(lineOf(top, err), "%v", err)
	}
	return req, d.err()
}

func flatten(err error) []error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return slices.DeleteFunc([]error{err}, func(err error) bool { return err == nil })
	}
	var all []error
	for _, err := range joined.Unwrap() {
		all = append(all, flatten(err)...)
	}
	return all
}

// lineOf returns the line of the entry that an error is about.
func lineOf(top *yaml.Node, err error) int {
	at, ok := errors.AsType[*swarmpolicy.EntryError](err)
	for pair := range slices.Chunk(top.Content, 2) {
		if !ok || strings.ReplaceAll(pair[0].Value, "_", "-") != at.Section {
			continue
		}
		if entries := resolve(pair[1]).Content; at.Index < len(entries) {
			return entries[at.Index].Line
		}
		return pair[0].Line
	}
	return top.Line
}

// convert converts the entries of a section, which may be absent.
func convert[From, To any](section string, entries *[]From, errs *[]error, one func(From) (To, error)) []To {
	if entries == nil {
		return nil
	}
	out := make([]To, len(*entries))
	for i, e := range *entries {
		var err error
		out[i], err = one(e)
		if err != nil {
			*errs = append(*errs, &swarmpolicy.EntryError{Section: section, Index: i, Err: err})
		}
	}
	return out
}

func (f file) policy() (p *skepv1.SwarmPolicy, errs []error) {
	p = &skepv1.SwarmPolicy{
		Teams: convert(swarmpolicy.Teams, f.Teams, &errs, team.message),
		Users: convert(swarmpolicy.Users, f.Users, &errs, func(u user) (*skepv1.PolicyUser, error) {
			if u.Teams != nil && len(u.Teams)+len(u.Stacks) == 0 || u.Stacks != nil && len(u.Teams)+len(u.Stacks) == 0 {
				return nil, fmt.Errorf("user %s has an empty scope: remove the user, or remove the key to grant the whole swarm", u.Name)
			}
			entry := &skepv1.PolicyUser{Name: u.Name, Role: u.Role, Teams: u.Teams, Stacks: u.Stacks}
			if u.SSO != "" || u.Claims != nil {
				entry.Sso = &skepv1.SignInRule{Provider: u.SSO, Claims: u.Claims}
			}
			return entry, nil
		}),
		Allow: convert(swarmpolicy.Allow, f.Allow, &errs, swarmpolicy.ReadConsent),
		Admission: convert(swarmpolicy.Admission, f.Admission, &errs, func(r rule) (*skepv1.RuleSetting, error) {
			return &skepv1.RuleSetting{Rule: r.Rule, Team: r.Team, Stacks: r.Stacks, Except: r.Except, Values: r.Values, Warn: r.Warn}, nil
		}),
		Limits: convert(swarmpolicy.Limits, f.Limits, &errs, func(l limit) (*skepv1.StackLimit, error) {
			return &skepv1.StackLimit{Stack: l.Stack, Most: l.Amounts.message(), Warn: l.Amounts.Warn}, nil
		}),
		Defaults: convert(swarmpolicy.Defaults, f.Defaults, &errs, func(d defaults) (*skepv1.StackDefaults, error) {
			return &skepv1.StackDefaults{Values: d.Options, Team: d.Scope.Team, Stack: d.Scope.Stack, Warn: d.Scope.Warn}, nil
		}),
		Trust:          convert(swarmpolicy.Trust, f.Trust, &errs, trusted.message),
		ClosedNetworks: convert(swarmpolicy.ClosedNetworks, f.ClosedNetworks, &errs, closed.message),
		Egress: convert(swarmpolicy.Egress, f.Egress, &errs, func(e egress) (*skepv1.OutwardRule, error) {
			return &skepv1.OutwardRule{Rule: e.Rule, Team: e.Scope.Team, Stack: e.Scope.Stack, Warn: e.Scope.Warn}, nil
		}),
		Hosts: convert(swarmpolicy.Hosts, f.Hosts, &errs, func(h host) (*skepv1.HostGrant, error) {
			n := number(quotas.Tasks, string(h.NewPerWeek))
			if h.NewPerWeek != "" && (n < 1 || n > math.MaxUint32) {
				return nil, fmt.Errorf("host %s: new-per-week must be a number of at least 1", h.Host)
			}
			return &skepv1.HostGrant{Host: h.Host, Team: h.Team, Stack: h.Stack, NewPerWeek: uint32(n)}, nil
		}),
		Grants: convert(swarmpolicy.Grants, f.Grants, &errs, grant.message),
	}
	return p, errs
}

// number returns a quantity that the decoder has checked, or 0 if it is not set.
func number(a quotas.Amount, text string) int64 {
	n, _ := a.Parse(text)
	return n
}

func (a *amounts) message() *skepv1.Amounts {
	m := new(skepv1.Amounts)
	for i, amount := range quotas.Amounts() {
		if text := *a.fields()[i]; text != "" {
			amount.Set(m, new(number(amount, text)))
		}
	}
	return m
}

func (t team) message() (*skepv1.Team, error) {
	m := &skepv1.Team{Name: t.Name, Stacks: t.Stacks, Nodes: t.Nodes, SecretDrivers: t.SecretDrivers}
	if t.Budget != nil {
		m.Budget, m.Warn = t.Budget.message(), t.Budget.Warn
	}
	if l := t.TaskLimits; l != nil {
		m.TaskLimits = &skepv1.TaskLimits{
			NanoCpus: number(quotas.CPUs, string(l.CPUs)), MemoryBytes: number(quotas.Memory, string(l.Memory)),
			Pids: number(quotas.Tasks, string(l.Pids)),
		}
	}
	return m, nil
}

func (t trusted) message() (*skepv1.TrustRule, error) {
	if t.Unsigned == (len(t.Keys) > 0) {
		return nil, fmt.Errorf("signature rule %s needs either keys or `unsigned: true`", t.Images)
	}
	m := &skepv1.TrustRule{Images: t.Images, Team: t.Scope.Team, Stack: t.Scope.Stack, Warn: t.Scope.Warn}
	for _, k := range t.Keys {
		keys, err := signatures.ParseKeys(k.Name, []byte(k.PEM))
		if err != nil {
			return nil, err
		}
		m.Keys = append(m.Keys, keys...)
	}
	return m, nil
}

func (c closed) message() (*skepv1.ClosedNetworks, error) {
	if c.New == (c.Network+c.Scope.Team+c.Scope.Stack != "") {
		return nil, errors.New("an entry of closed-networks needs exactly one of network, team, stack and `new: true`")
	}
	return &skepv1.ClosedNetworks{Network: c.Network, Team: c.Scope.Team, Stack: c.Scope.Stack, Warn: c.Scope.Warn}, nil
}

func (g grant) message() (*skepv1.StackGrant, error) {
	var given grants.List
	arguments := map[string]string{grants.Mount: g.Mount, grants.Network: g.Network, grants.Volume: g.Volume, grants.Backups: g.Backups}
	for kind, argument := range arguments {
		if argument != "" {
			given = append(given, grants.New(g.Stack, kind, argument))
		}
	}
	if g.DefaultCapabilities {
		given = append(given, grants.New(g.Stack, grants.DefaultCapabilities, ""))
	}
	if len(given) != 1 {
		return nil, errors.New("an entry of grants needs exactly one of mount, network, volume, backups and `default-capabilities: true`")
	}
	return given[0], nil
}
