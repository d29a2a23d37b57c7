// Package policyfile reads and writes a swarm's policy as YAML. The types in format.go define the format: the parser, the
// writer and the JSON Schema are derived from them.
package policyfile

// version is the version of the format.
const version = 1

// file is a policy file. A nil section is absent, and leaves that part of the swarm's policy alone.
//
// Besides yaml, a field has the tags doc, which describes it; required; and enum, which names a list in enums.
type file struct {
	Version        int         `yaml:"version" doc:"The version of the format: 1."`
	Teams          *[]team     `yaml:"teams" doc:"Teams own stacks. An object belongs to the longest stack that its name begins with."`
	Users          *[]user     `yaml:"users" doc:"Users, without their keys. skep user renew writes the file of a new user."`
	Allow          *[]string   `yaml:"allow" enum:"consents" doc:"The host access that all services may have."`
	Admission      *[]rule     `yaml:"admission" doc:"Admission rules. The rules of a team apply in addition to those of the swarm."`
	Limits         *[]limit    `yaml:"limits" doc:"Resource limits of single stacks."`
	Defaults       *[]defaults `yaml:"defaults" doc:"Default security options of containers."`
	Trust          *[]trusted  `yaml:"trust" doc:"Which images need a signature."`
	ClosedNetworks *[]closed   `yaml:"closed-networks" doc:"Networks in which a service accepts only the clients in its label skep.reach."`
	Egress         *[]egress   `yaml:"egress" doc:"Where services may connect to outside the swarm."`
	Hosts          *[]host     `yaml:"hosts" doc:"Which team or stack may use which host names of the HTTPS router."`
	Grants         *[]grant    `yaml:"grants" doc:"What the operators of a stack may use outside it. Each entry grants one thing."`
}

type team struct {
	Name          string      `yaml:"name" required:"true" doc:"The team's name."`
	Stacks        []string    `yaml:"stacks,flow" required:"true" doc:"The stacks that the team owns."`
	Budget        *amounts    `yaml:"budget,omitempty" doc:"What all its stacks may use together."`
	Nodes         []string    `yaml:"nodes,omitempty" doc:"Placement constraints for all its tasks, such as node.role==worker."`
	TaskLimits    *taskLimits `yaml:"task-limits,omitempty" doc:"The limits of tasks whose services set none."`
	SecretDrivers []string    `yaml:"secret-drivers,omitempty,flow" doc:"The secret drivers that its members may use."`
}

type amounts struct {
	CPUs     cpus  `yaml:"cpus,omitempty" doc:"CPUs, such as 1.5."`
	Memory   bytes `yaml:"memory,omitempty" doc:"Memory, such as 512m or 8g."`
	Tasks    count `yaml:"tasks,omitempty" doc:"The number of tasks."`
	Ports    count `yaml:"ports,omitempty" doc:"The number of published ports."`
	Volumes  count `yaml:"volumes,omitempty" doc:"The number of volumes that services mount."`
	Networks count `yaml:"networks,omitempty" doc:"The number of networks."`
	Secrets  count `yaml:"secrets,omitempty" doc:"The number of secrets."`
	Services count `yaml:"services,omitempty" doc:"The number of services, with or without tasks."`
	Configs  count `yaml:"configs,omitempty" doc:"The number of configs."`
	Warn     bool  `yaml:"warn,omitempty" doc:"Warn instead of refusing."`
}

type taskLimits struct {
	CPUs   cpus  `yaml:"cpus,omitempty" doc:"CPUs, such as 0.5."`
	Memory bytes `yaml:"memory,omitempty" doc:"Memory, such as 256m."`
	Pids   count `yaml:"pids,omitempty" doc:"The number of processes."`
}

type user struct {
	Name   string   `yaml:"name" required:"true" doc:"The user's name."`
	Role   string   `yaml:"role" required:"true" enum:"roles" doc:"The user's role."`
	Teams  []string `yaml:"teams,omitempty,flow" doc:"The user's teams. Without teams and stacks, the scope is the whole swarm."`
	Stacks []string `yaml:"stacks,omitempty,flow" doc:"Further stacks in the user's scope."`
	SSO    string   `yaml:"sso,omitempty" doc:"The identity provider that the user signs in with, from skep sso add."`
	Claims []string `yaml:"claims,omitempty" doc:"With sso, the claims that a token must all have, as NAME=VALUE."`
}

type rule struct {
	Rule   string   `yaml:"rule" required:"true" enum:"rules" doc:"The rule's name."`
	Team   string   `yaml:"team,omitempty" doc:"Only for this team."`
	Stacks []string `yaml:"stacks,omitempty,flow" doc:"Only for these stacks or services."`
	Except []string `yaml:"except,omitempty,flow" doc:"Not for these stacks, services or teams (team:NAME)."`
	Values []string `yaml:"values,omitempty" doc:"The rule's arguments, as for skep policy set."`
	Warn   bool     `yaml:"warn,omitempty" doc:"Warn instead of refusing."`
}

type limit struct {
	Stack   string  `yaml:"stack" required:"true" doc:"The stack's name."`
	Amounts amounts `yaml:",inline"`
}

// scope is what most rules have in common.
type scope struct {
	Team  string `yaml:"team,omitempty" doc:"Only for this team."`
	Stack string `yaml:"stack,omitempty" doc:"Only for this stack."`
	Warn  bool   `yaml:"warn,omitempty" doc:"Do not enforce this, and warn about the services that it would affect."`
}

type defaults struct {
	Options []string `yaml:"options,flow" required:"true" doc:"The options, as for skep defaults set."`
	Scope   scope    `yaml:",inline"`
}

type trusted struct {
	Images   string `yaml:"images" required:"true" doc:"A repository, or a prefix followed by *."`
	Scope    scope  `yaml:",inline"`
	Keys     []key  `yaml:"keys,omitempty" doc:"A signature by any of these keys is enough."`
	Unsigned bool   `yaml:"unsigned,omitempty" doc:"Exempt these images from a broader rule, instead of listing keys."`
}

type key struct {
	Name string `yaml:"name" required:"true" doc:"The name by which messages refer to the key."`
	PEM  string `yaml:"pem" required:"true" doc:"The public key, as in cosign.pub."`
}

type closed struct {
	Network string `yaml:"network,omitempty" doc:"Only this network."`
	New     bool   `yaml:"new,omitempty" doc:"All networks that are created from now on."`
	Scope   scope  `yaml:",inline"`
}

type egress struct {
	Rule  string `yaml:"rule" required:"true" doc:"The rule, as for skep net policy egress, such as none or 198.51.100.0/24:443."`
	Scope scope  `yaml:",inline"`
}

type host struct {
	Host       string `yaml:"host" required:"true" doc:"A host name, or *. and a domain for all names below it. Quote a wildcard."`
	Team       string `yaml:"team,omitempty" doc:"The team that owns it."`
	Stack      string `yaml:"stack,omitempty" doc:"The stack that owns it, instead of a team."`
	NewPerWeek count  `yaml:"new-per-week,omitempty" doc:"For how many new names its owner may order certificates in a week; 10 by default."`
}

type grant struct {
	Stack               string `yaml:"stack" required:"true" doc:"The stack whose operators and git job get the grant."`
	Mount               string `yaml:"mount,omitempty" doc:"An exact host path, with :ro for read-only access."`
	Network             string `yaml:"network,omitempty" doc:"The name of a network."`
	Volume              string `yaml:"volume,omitempty" doc:"The name of a volume."`
	Backups             string `yaml:"backups,omitempty" doc:"A stack on whose backups copies may start."`
	DefaultCapabilities bool   `yaml:"default-capabilities,omitempty" doc:"Let cap_add restore default capabilities despite cap-drop."`
}
