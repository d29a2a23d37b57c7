package compose

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/variables"
)

// Stored is what the swarm knows about the variables of a stack.
type Stored struct {
	Values map[string]string
	// Previous has the values that variables had before their last change. They are only masked.
	Previous map[string]string
	Authors  map[string]*variables.Author
	// ForAdmin is set if the user who deploys has the role admin.
	ForAdmin bool
	// Services are the deployed services, by name.
	Services map[string]DeployedService
}

// DeployedService is a service that the swarm has.
type DeployedService struct {
	// Env has the plain variables of its spec.
	Env types.Mapping
	// IsOld is set if it may still run with the values of its env files in place of the stored ones.
	IsOld bool
}

// Attachments are what a compose file that is received over the network may refer to.
type Attachments struct {
	// Files were sent with it, by path relative to it.
	Files map[string][]byte
	// Variables are the stored variables that its sender may read, by stack.
	Variables map[string]Stored
}

// Stored is Options.Stored.
func (a Attachments) Stored(stack string) (Stored, error) { return a.Variables[stack], nil }

// readStored returns the variables that the swarm stores for the stack of some files.
func (l *location) readStored(o Options, dir string, files []types.ConfigFile) (Stored, error) {
	name, err := l.givenName(o)
	if err != nil || o.Stored == nil {
		return Stored{}, nil //nolint:nilerr // Load reports an invalid name
	}
	return o.Stored(cmp.Or(name, derivedName(dir, files, l.Environment)))
}

// storedNotes says where the value of a variable comes from if the swarm and the client have different ones, and
// names the unused ones.
func (s *source) storedNotes(t *trace, unused []string) (notes []string) {
	var replacing, replaced []string
	for _, name := range slices.Sorted(maps.Keys(s.stored.Values)) {
		value := s.stored.Values[name]
		if s.Environment[name] != value && t.looked[name] {
			replaced = append(replaced, name)
		}
		if local, isSet := s.dotEnv[name]; isSet && local != value && t.uses.has(name) {
			replacing = append(replacing, name)
		}
	}
	if len(replacing) > 0 {
		notes = append(notes, ".env: the swarm stores other values for "+phrase.First(maxListed, replacing)+
			", which replace these: see `skep env ls`")
	}
	if len(replaced) > 0 {
		notes = append(notes, "where the files refer to "+phrase.First(maxListed, replaced)+
			", your environment or --env-file overrides the stored value")
	}
	if len(unused) > 0 {
		notes = append(notes, "no file uses "+strings.Join(unused, ", ")+", so no service gets the stored value: "+
			"write ${NAME} in the compose file, or remove it with `skep env rm`")
	}
	return notes
}

// mask returns the mask for the stored values, given the text of the compose files.
func (s *source) mask(stack string) variables.Mask {
	public := stack + "\n" + strings.Join(s.texts, "\n")
	m := variables.NewMask(s.stored.Values, public)
	for i, p := range m.Patterns {
		m.Patterns[i].IsPlain = s.plain[p.Name]
	}
	return m.WithPrevious(s.stored.Previous, public)
}

// logMask returns the mask for all values of a stack that may be confidential.
func (s *source) logMask(stack *Stack) variables.Mask {
	public := stack.Name + "\n" + strings.Join(s.texts, "\n")
	masks := []variables.Mask{s.mask(stack.Name)}
	add := func(name, value string) {
		if !strings.Contains(public, value) && utf8.ValidString(value) {
			masks = append(masks, variables.NewMask(map[string]string{name: value}, public))
		}
	}
	for _, secret := range stack.Secrets {
		add(secret.Spec.Name, string(secret.Spec.Data))
	}
	for _, service := range stack.Services {
		for _, entry := range service.Spec.TaskTemplate.ContainerSpec.Env {
			name, value, _ := strings.Cut(entry, "=")
			add(name, value)
		}
		if service.Build != nil {
			for name, value := range service.Build.Args {
				if value != nil {
					add(name, *value)
				}
			}
		}
	}
	return variables.JoinMasks(masks)
}

// ReadEnvFile adds the variables of a file in the format of .env to found. Its values may refer to the environment.
// The notes are for the user.
func ReadEnvFile(name string, data []byte, found, environment map[string]string) (notes []string, err error) {
	heard, stop := listen()
	defer stop()
	err = parseDotEnv(name, data, found, types.Mapping(environment).Resolve)
	return heard.lines, err
}
