package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/pki"
)

// nodeLine is a node in the table of nodes.
type nodeLine struct {
	nodeBlock

	Address, Version, System string
	Reserved                 string // of what the node has
	Lacks                    []string
	Labels                   []string
	// CertificateEnds is when the node's certificate expires. The node renews it automatically.
	CertificateEnds time.Time
	Buttons         []button
}

// nodesView is the page of nodes.
type nodesView struct {
	Nodes []nodeLine
	Join  button
}

func (v *pageState) nodeTable() nodesView {
	var list []nodeLine
	for _, b := range v.nodes() {
		n := v.s.Node(b.ID)
		d := n.GetDescription()
		line := nodeLine{
			nodeBlock: b, Address: n.GetStatus().GetAddr(), Version: d.GetEngine().GetEngineVersion(),
			System: strings.TrimSpace(d.GetPlatform().GetOs() + " " + d.GetPlatform().GetArchitecture()),
		}
		used := new(api.Resources)
		for t := range v.s.Whole().TasksByNode(b.ID) { // reservations are counted regardless of the user's scope
			if r := t.GetSpec().GetResources().GetReservations(); model.HoldsResources(t) {
				used.NanoCpus += r.GetNanoCpus()
				used.MemoryBytes += r.GetMemoryBytes()
			}
		}
		line.Reserved = cmp.Or(amounts(used), "nothing") + " of " + cmp.Or(amounts(d.GetResources()), "an unknown amount")
		for _, l := range model.Lacks(d) {
			line.Lacks = append(line.Lacks, l.Text)
		}
		for k, value := range n.GetSpec().GetAnnotations().GetLabels() {
			line.Labels = append(line.Labels, k+"="+value)
		}
		slices.Sort(line.Labels)
		if certs, err := pki.ParseCerts(n.GetCertificate().GetCertificate()); err == nil {
			line.CertificateEnds = certs[0].NotAfter
		}
		line.Buttons = v.nodeButtons(n)
		list = append(list, line)
	}
	return nodesView{list, v.button("join")}
}

// payload is a secret or a config: never its value.
type payload struct {
	Name    string
	Created time.Time
	UsedBy  []string
	Buttons []button
}

// payloads lists secrets and configs with the services that use them.
func (v *pageState) payloads() (secrets, configs []payload) {
	users := map[string][]string{}
	for s := range v.s.Services() {
		name, c := s.GetSpec().GetAnnotations().GetName(), s.GetSpec().GetTask().GetContainer()
		for _, r := range c.GetSecrets() {
			users[r.GetSecretId()] = append(users[r.GetSecretId()], name)
		}
		for _, r := range c.GetConfigs() {
			users[r.GetConfigId()] = append(users[r.GetConfigId()], name)
		}
	}
	of := func(id string, a *api.Annotations, m *api.Meta) payload {
		slices.Sort(users[id])
		return payload{Name: a.GetName(), Created: m.GetCreatedAt().AsTime(), UsedBy: slices.Compact(users[id])}
	}
	for s := range v.s.Secrets() {
		one := of(s.GetId(), s.GetSpec().GetAnnotations(), s.GetMeta())
		one.Buttons = []button{v.button("rotate", "secret", s.GetId())}
		secrets = append(secrets, one)
	}
	for c := range v.s.Configs() {
		configs = append(configs, of(c.GetId(), c.GetSpec().GetAnnotations(), c.GetMeta()))
	}
	for _, list := range [][]payload{secrets, configs} {
		slices.SortFunc(list, func(a, b payload) int { return cmp.Compare(a.Name, b.Name) })
	}
	return secrets, configs
}

// event is a change of any service.
type event struct {
	change

	Service string
}

// events lists the changes of all services.
func (v *pageState) events() []event {
	var list []event
	for s := range v.s.Services() {
		for _, c := range v.changes(s.GetId()) {
			list = append(list, event{c, s.GetSpec().GetAnnotations().GetName()})
		}
	}
	return list
}

// tally counts tasks by state: "5 run, 1 failed".
func tally(marks []mark) string {
	words := map[State]string{Runs: "run", Changing: "start", Short: "wait", Down: "failed", Unknown: "are silent", Off: "ended"}
	counts := map[State]int{}
	for _, m := range marks {
		counts[m.State]++
	}
	var list []string
	for _, s := range []State{Runs, Changing, Short, Down, Unknown, Off} {
		if counts[s] > 0 {
			list = append(list, fmt.Sprintf("%d %s", counts[s], words[s]))
		}
	}
	return cmp.Or(strings.Join(list, ", "), "no tasks")
}
