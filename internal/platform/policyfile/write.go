package policyfile

import (
	"cmp"
	"encoding/pem"
	"errors"
	"fmt"
	"io"

	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/access/quotas"
)

const header = `# The policy of a Skep swarm. Preview changes with "skep policy plan FILE", and make them with "skep policy apply FILE".
# "skep policy schema" prints the JSON Schema. A section that is left out stays as it is.
`

// Write writes a policy with all its sections.
func Write(w io.Writer, p *skepv1.SwarmPolicy) error {
	f := file{
		Version: version,
		Teams:   each(p.GetTeams(), teamOf),
		Users: each(p.GetUsers(), func(u *skepv1.PolicyUser) user {
			return user{
				Name: u.GetName(), Role: u.GetRole(), Teams: u.GetTeams(), Stacks: u.GetStacks(),
				SSO: u.GetSso().GetProvider(), Claims: u.GetSso().GetClaims(),
			}
		}),
		Allow: each(p.GetAllow(), func(name string) string { return name }),
		Admission: each(p.GetAdmission(), func(r *skepv1.RuleSetting) rule {
			return rule{Rule: r.GetRule(), Team: r.GetTeam(), Stacks: r.GetStacks(), Except: r.GetExcept(), Values: r.GetValues(), Warn: r.GetWarn()}
		}),
		Limits:   each(p.GetLimits(), func(l *skepv1.StackLimit) limit { return limit{l.GetStack(), amountsOf(l.GetMost(), l.GetWarn())} }),
		Defaults: each(p.GetDefaults(), func(d *skepv1.StackDefaults) defaults { return defaults{d.GetValues(), scopeOf(d)} }),
		Trust:    each(p.GetTrust(), trustedOf),
		ClosedNetworks: each(p.GetClosedNetworks(), func(c *skepv1.ClosedNetworks) closed {
			return closed{Network: c.GetNetwork(), New: c.GetNetwork()+c.GetTeam()+c.GetStack() == "", Scope: scopeOf(c)}
		}),
		Egress: each(p.GetEgress(), func(r *skepv1.OutwardRule) egress { return egress{r.GetRule(), scopeOf(r)} }),
		Hosts:  each(p.GetHosts(), hostOf),
		Grants: each(p.GetGrants(), grantOf),
	}
	if _, err := io.WriteString(w, header); err != nil {
		return fmt.Errorf("write policy: %w", err)
	}
	e := yaml.NewEncoder(w)
	e.SetIndent(2)
	if err := errors.Join(e.Encode(f), e.Close()); err != nil {
		return fmt.Errorf("write policy: %w", err)
	}
	return nil
}

func each[From, To any](entries []From, one func(From) To) *[]To {
	out := make([]To, len(entries))
	for i, e := range entries {
		out[i] = one(e)
	}
	return &out
}

type scoped interface {
	GetTeam() string
	GetStack() string
	GetWarn() bool
}

func scopeOf(r scoped) scope { return scope{r.GetTeam(), r.GetStack(), r.GetWarn()} }

func amountsOf(m *skepv1.Amounts, warn bool) amounts {
	out := amounts{Warn: warn}
	for i, a := range quotas.Amounts() {
		if n, ok := a.Of(m); ok {
			*out.fields()[i] = a.Exact(n)
		}
	}
	return out
}

func teamOf(t *skepv1.Team) team {
	out := team{Name: t.GetName(), Stacks: t.GetStacks(), Nodes: t.GetNodes(), SecretDrivers: t.GetSecretDrivers()}
	if t.GetBudget() != nil {
		out.Budget = new(amountsOf(t.GetBudget(), t.GetWarn()))
	}
	text := func(a quotas.Amount, n int64) string {
		if n == 0 {
			return ""
		}
		return a.Exact(n)
	}
	if l := t.GetTaskLimits(); l != nil {
		out.TaskLimits = &taskLimits{
			cpus(text(quotas.CPUs, l.GetNanoCpus())), bytes(text(quotas.Memory, l.GetMemoryBytes())), count(text(quotas.Tasks, l.GetPids())),
		}
	}
	return out
}

func hostOf(g *skepv1.HostGrant) host {
	out := host{Host: g.GetHost(), Team: g.GetTeam(), Stack: g.GetStack()}
	if g.GetNewPerWeek() > 0 {
		out.NewPerWeek = count(quotas.Tasks.Exact(int64(g.GetNewPerWeek())))
	}
	return out
}

func grantOf(g *skepv1.StackGrant) grant {
	out := grant{Stack: g.GetStack(), DefaultCapabilities: g.GetKind() == grants.DefaultCapabilities}
	switch g.GetKind() {
	case grants.Mount:
		out.Mount = grants.Argument(g)
	case grants.Network:
		out.Network = g.GetName()
	case grants.Volume:
		out.Volume = g.GetName()
	case grants.Backups:
		out.Backups = g.GetName()
	}
	return out
}

func trustedOf(r *skepv1.TrustRule) trusted {
	out := trusted{Images: r.GetImages(), Scope: scopeOf(r), Unsigned: len(r.GetKeys()) == 0}
	for _, k := range r.GetKeys() {
		text := pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: k.GetDer()})
		out.Keys = append(out.Keys, key{cmp.Or(k.GetName(), "key"), string(text)})
	}
	return out
}
