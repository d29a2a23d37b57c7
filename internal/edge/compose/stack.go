// Package compose converts compose files into service, secret and config specs and networks. It names and labels
// them as `docker stack deploy` does, so that both tools see the same stack. Unsupported settings are rejected
// with the name of their key.
//
// The package is stateless. It reads the files and environment variables that the caller specifies and modifies
// nothing. The caller resolves the ids of secrets and configs and sends the specs to the swarm.
package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/warning"
)

// LabelImage is the label in which `docker stack deploy` records a service's image as written in the compose file.
const LabelImage = "com.docker.stack.image"

// Options specifies what to load.
type Options struct {
	// Files are merged in order; "-" is standard input, empty takes COMPOSE_FILE or looks for compose.yaml.
	Files []string
	// EnvFiles replace .env beside the first file.
	EnvFiles []string
	// Profiles enable the services that list them.
	Profiles []string
	// Services are the keys of services to enable too, with their dependencies. Each enables one of its profiles.
	Services []string
	// Partial is set if the caller deploys only some services. The files may then have more than a deployment can.
	Partial bool
	// Name is the stack; empty takes COMPOSE_PROJECT_NAME, the file's name key, or its directory's name.
	Name string
	// Env is the environment of the process, each KEY=value.
	Env []string
	// Build is set if the caller also builds the services that name an image.
	Build bool
	// Stored, if not nil, returns the variables that the swarm stores for a stack. A secret without a local value is then
	// expected in the swarm too.
	Stored func(stack string) (Stored, error) `json:"-"`
}

// Stack is the desired state that compose files describe.
type Stack struct {
	Name     string
	Services []Service
	Networks []Network
	Secrets  []Secret
	Configs  []Config
	// Volumes are the cluster volumes to create. Each node creates the other volumes.
	Volumes []volume.CreateRequest `json:",omitempty"`
	// Binds are the bind mounts of the services.
	Binds []Bind `json:"-"`
	// CopyFiles is set if the files ask for the conversion of their bind mounts.
	CopyFiles bool `json:",omitempty"`
	// Files has the entries of x-skep.files, by their paths in the form of Bind.Path.
	Files map[string]FileEntry `json:"-"`
	// Notes explain to the user which settings have no effect, and why.
	Notes []string
	// Mask hides the stored values in messages about the stack.
	Mask variables.Mask `json:",omitzero"`
	// LogMask hides these in a stored log, and also the values of secrets, environments and build arguments.
	LogMask variables.Mask `json:"-"`
	// VariableUses are what the deployment must check if its user is an admin.
	VariableUses []VariableUse `json:",omitempty"`
	// Inactive names the services of profiles that are not active. A deployment leaves them as they are.
	Inactive []string `json:",omitempty"`
	// FormerName is the name that Skep derived before 0.6.0, if it differs.
	FormerName string `json:",omitempty"`
	// Dir is the directory of the first compose file.
	Dir    string `json:"-"`
	Inputs Inputs `json:"-"`
}

// Service is one service. The references to secrets and configs in Spec have names but
// no ids.
type Service struct {
	// Key is the service's name in the file; Spec.Name is its name in the swarm.
	Key  string
	Spec swarm.ServiceSpec
	// ContainerName is the value of the key container_name.
	ContainerName string `json:",omitempty"`
	// Restart is the restart policy that Compose gives its containers, as in `docker run --restart`.
	Restart string `json:"-"`
	// HasProfiles is set if it lists profiles, so that it is not active by default.
	HasProfiles bool `json:"-"`
	// After are the keys of the services that must run, or for jobs be complete, before
	// this one is created.
	After []string
	// AfterEnd is the subset of After that must have completed, even if they are not jobs.
	AfterEnd []string
	// IsSetup is set if it has the shape of a migration, although no service waits for its completion.
	IsSetup bool `json:",omitempty"`
	// Optional are those of After whose failure does not stop the deployment.
	Optional []string `json:",omitempty"`
	// Build describes how to build the image. It is nil if the service has no build key.
	Build *Build `json:",omitempty"`
	// Pull says when to look for a newer image.
	Pull PullPolicy `json:",omitzero"`
	// Given are the sorted variables whose values its settings have, and Unset those that it refers to in vain.
	Given []string `json:"-"`
	Unset []Unset  `json:"-"`
	// LacksDotEnv is set if the project's .env is one of its env files, and is missing or has no variables.
	LacksDotEnv bool `json:",omitempty"`
	// Warnings are about the stored variables in its environment.
	Warnings []warning.Warning `json:",omitempty"`
	// Overrides are listed only if DeployedService.IsOld.
	Overrides []Override `json:"-"`
	// Conflicts are the variables that it gets through env_file: .env, and to which Options.EnvFiles give other values.
	// Inherited are those of the file .env that Options.EnvFiles lack.
	Conflicts []string `json:",omitempty"`
	Inherited []string `json:",omitempty"`
}

// IsJob reports whether the service has the mode of a job.
func (s Service) IsJob() bool {
	return s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil
}

// Override is a variable of an env file that a stored variable replaces or withholds.
type Override struct {
	Name, FileValue string
	// FileSecret is the secret with FileValue, if the service gets the variable as a secret.
	FileSecret *swarm.SecretSpec
}

// Secret is a secret to create, or an external one that must exist.
type Secret struct {
	Spec     swarm.SecretSpec
	External bool
	// Absent is set if the secret is external only because its file or variable is missing, and says so.
	Absent string `json:",omitempty"`
}

// Config is a config to create, or an external one that must exist.
type Config struct {
	Spec     swarm.ConfigSpec
	External bool
}

func stackOf(p *types.Project, written spellings, o Options) (*Stack, error) {
	s := &Stack{Name: p.Name, Dir: p.WorkingDir}
	s.skipInactive(p)
	s.Binds = written.binds(p.WorkingDir, p.Services)
	var err error
	s.Volumes, err = s.clusterVolumes(p)
	errs := []error{err}
	for _, key := range s.swarmSecrets(p) {
		one, err := s.secret(key, types.FileObjectConfig(p.Secrets[key]))
		if isAbsent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, errUnset); isAbsent && o.Stored != nil {
			one, err = Secret{External: true, Absent: err.Error(), Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: one.Spec.Name}}}, nil
		}
		s.Secrets = append(s.Secrets, one)
		errs = append(errs, err)
	}
	for _, key := range slices.Sorted(maps.Keys(p.Configs)) {
		one, err := s.config(key, types.FileObjectConfig(p.Configs[key]))
		s.Configs = append(s.Configs, one)
		errs = append(errs, err)
	}
	errs = append(errs, s.readExtension(p, written))
	s.Networks, err = s.networks(p)
	errs = append(errs, err)
	for _, key := range slices.Sorted(maps.Keys(p.Services)) {
		one, err := s.service(p, p.Services[key])
		errs = append(errs, err)
		one.Pull, err = s.pullPolicy(p.Services[key])
		s.Services, errs = append(s.Services, one), append(errs, err)
	}
	errs = append(errs, s.link(p), s.noteRenamed(p))
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	if len(s.Services) == 0 {
		return nil, errors.New("the compose files have no service to deploy; services with profiles need --profile")
	}
	return s, nil
}

// labels returns labels with the stack label added.
func (s *Stack) labels(given map[string]string) map[string]string {
	out := map[string]string{stackname.Label: s.Name}
	maps.Copy(out, given)
	out[stackname.Label] = s.Name
	return out
}

func (s *Stack) secret(key string, f types.FileObjectConfig) (Secret, error) {
	at := "secrets." + key
	out := Secret{External: bool(f.External), Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: f.Name}}}
	if out.External {
		return out, nil
	}
	out.Spec.Labels = s.labels(f.Labels)
	if f.TemplateDriver != "" {
		out.Spec.Templating = &swarm.Driver{Name: f.TemplateDriver}
	}
	if f.Driver != "" {
		out.Spec.Driver = &swarm.Driver{Name: f.Driver, Options: f.DriverOpts}
		return out, nil
	}
	var err error
	out.Spec.Data, err = data(at, f)
	return out, err
}

func (s *Stack) config(key string, f types.FileObjectConfig) (Config, error) {
	at := "configs." + key
	out := Config{External: bool(f.External), Spec: swarm.ConfigSpec{Annotations: swarm.Annotations{Name: f.Name}}}
	if out.External {
		return out, nil
	}
	out.Spec.Labels = s.labels(f.Labels)
	if f.TemplateDriver != "" {
		out.Spec.Templating = &swarm.Driver{Name: f.TemplateDriver}
	}
	var err error
	out.Spec.Data, err = data(at, f)
	return out, err
}

var errUnset = errors.New("is not set")

// data returns the content of a secret or config.
func data(at string, f types.FileObjectConfig) ([]byte, error) {
	switch {
	case f.File != "":
		content, err := os.ReadFile(f.File)
		if err != nil {
			return nil, fmt.Errorf("%s.file: %w", at, err)
		}
		if len(content) == 0 {
			return nil, fmt.Errorf("%s.file: %s is empty, but a swarm needs a value", at, f.File)
		}
		return content, nil
	case f.Content != "":
		return []byte(f.Content), nil // the loader has put an environment variable here, too
	case f.Environment != "":
		return nil, fmt.Errorf("%s.environment: variable %s %w", at, f.Environment, errUnset)
	default:
		return nil, fmt.Errorf("%s: it needs one of file, environment, content or external: true", at)
	}
}

// orNil returns nil for an empty slice: two deploys of one file must compare equal.
func orNil[T any](s []T) []T {
	if len(s) == 0 {
		return nil
	}
	return s
}

func trimmed(s string) string { return strings.TrimSpace(s) }
