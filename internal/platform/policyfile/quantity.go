package policyfile

import (
	"go.yaml.in/yaml/v4"

	"github.com/skep-dev/skep/internal/core/access/quotas"
)

// A quantity is a number in the command line's notation, or "" if it is not set.
type quantity interface{ amount() quotas.Amount }

type (
	cpus  string
	bytes string
	count string
)

func (cpus) amount() quotas.Amount  { return quotas.CPUs }
func (bytes) amount() quotas.Amount { return quotas.Memory }
func (count) amount() quotas.Amount { return quotas.Tasks }

// MarshalYAML writes a quantity without quotes.
func (q cpus) MarshalYAML() (any, error)  { return plain(string(q)), nil }
func (q bytes) MarshalYAML() (any, error) { return plain(string(q)), nil }
func (q count) MarshalYAML() (any, error) { return plain(string(q)), nil }

func plain(text string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: text} }

// fields returns the texts of the amounts, in the order of quotas.Amounts.
func (a *amounts) fields() []*string {
	return []*string{
		(*string)(&a.CPUs), (*string)(&a.Memory), (*string)(&a.Tasks), (*string)(&a.Ports), (*string)(&a.Volumes), (*string)(&a.Networks),
		(*string)(&a.Secrets), (*string)(&a.Services), (*string)(&a.Configs),
	}
}
