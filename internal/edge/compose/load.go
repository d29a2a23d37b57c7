package compose

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skep-dev/skep/internal/platform/textfile"
)

// Load reads compose files. Errors name the file, service and key that they are about, and quote no stored value.
func Load(ctx context.Context, o Options) (*Stack, error) {
	heard, stop := listen()
	defer stop()
	src := &source{heard: heard, included: newIncludes(), spellings: newSpellings(), gaps: missing{}}
	defer src.included.close()
	s, err := src.load(ctx, o)
	if err != nil {
		return nil, src.mask(o.Name).Error(err)
	}
	return s, nil
}

// source holds the contents of the compose files. They are read once, since they can be pipes.
type source struct {
	*location

	dir     string
	details *types.ConfigDetails
	// texts are the files as their authors wrote them.
	texts     []string
	stored    Stored
	included  *includes
	spellings spellings
	heard     *listener
	gaps      missing
	// plain has the stored variables that are known not to be secrets.
	plain map[string]bool
}

func (s *source) load(ctx context.Context, o Options) (*Stack, error) {
	if dir, err := os.Getwd(); err == nil { // shells set it, but sudo and cron may not
		o.Env = append([]string{"PWD=" + dir}, o.Env...)
	}
	if err := s.read(ctx, o); err != nil {
		return nil, fmt.Errorf("read compose file: %w", err)
	}
	name, err := s.givenName(o)
	if err != nil {
		return nil, err
	}
	stack, err := s.stack(ctx, o, name)
	if err != nil {
		return nil, err
	}
	if former := s.formerName(s.dir, s.details.ConfigFiles); o.Name == "" && former != "" && former != stack.Name {
		stack.FormerName = former
	}
	return stack, nil
}

// stack converts the files under the given name, which may be "" as for project.
func (s *source) stack(ctx context.Context, o Options, name string) (*Stack, error) {
	project, found, err := s.project(ctx, o, name)
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(f finding) bool { return !selected(f.path, project) })
	if err := refuse(found); err != nil {
		return nil, err
	}
	env, err := s.resolveEnvironments(o, project)
	if err != nil {
		return nil, err
	}
	stack, err := stackOf(project, s.spellings, o)
	if err != nil {
		return nil, err
	}
	if !o.Build {
		stack.noteUnbuilt()
	}
	for i := range stack.Services {
		service := &stack.Services[i]
		service.LacksDotEnv, service.Warnings = env.services[service.Key].lacksDotEnv, env.services[service.Key].warnings
		service.Overrides = env.overridesOf(stack, service.Key)
		service.Conflicts, service.Inherited = env.conflictsOf(service.Key, o.EnvFiles)
	}
	env.warnOfExposedSecrets(stack)
	env.noteVariables(stack)
	stack.Mask, stack.LogMask = s.mask(stack.Name), s.logMask(stack)
	stack.Inputs = s.inputs(o, project)
	stack.VariableUses = stack.variableUses(project, o, s.stored, env.trace.uses)
	stack.Notes = slices.Concat(s.gaps.notes(s.heard, project), s.storedNotes(env.trace, env.unused), notes(found), stack.Notes)
	for i, note := range stack.Notes {
		stack.Notes[i] = stack.Mask.Text(note)
	}
	return stack, nil
}

// read finds and reads the files and the variables.
func (s *source) read(ctx context.Context, o Options) (err error) {
	for _, f := range o.Files {
		if f == "-" {
			continue
		}
		if _, err := os.Stat(f); err != nil {
			return err
		}
	}
	registerEnvFormats()
	// A file .env can refer to stored variables, so they are read first if the name of the stack does not depend on it.
	isNamed := o.Stored != nil && o.Name != "" && o.Name == loader.NormalizeProjectName(o.Name)
	if isNamed {
		s.stored, err = o.Stored(o.Name)
		if err != nil {
			return err
		}
	}
	forget := s.heard.mute()
	s.location, err = locate(o, s.stored.Values)
	if err != nil {
		return err
	}
	if err := s.readFiles(ctx); err != nil {
		return err
	}
	if err := checkFiles(o, s.details.ConfigFiles, s.dir); err != nil {
		return err
	}
	if !isNamed {
		s.stored, err = s.readStored(o, s.dir, s.details.ConfigFiles)
		if err != nil {
			return err
		}
	}
	if !isNamed && len(s.stored.Values) > 0 {
		forget() // what was unset without them
		s.location, err = locate(o, s.stored.Values)
		if err != nil {
			return err
		}
	}
	for i, f := range s.details.ConfigFiles {
		text := keepHashes(f.Content)
		s.gaps.look(s.heard, text, s.Environment)
		s.texts = append(s.texts, string(text))
		s.details.ConfigFiles[i].Content, err = s.included.rewrite(text, s.dir)
		if err != nil {
			return err
		}
	}
	// The loader reads these with its own parser, whose messages quote values.
	return readDotEnvFiles(s.included.envFiles, types.Mapping{}, s.Environment)
}

// readFiles reads the compose files as UTF-8.
func (s *source) readFiles(ctx context.Context) (err error) {
	s.dir, err = s.GetWorkingDir()
	if err != nil {
		return err
	}
	s.details, err = s.ReadConfigFiles(ctx, s.dir, s.ProjectOptions)
	if err != nil {
		return err
	}
	for i, f := range s.details.ConfigFiles {
		s.details.ConfigFiles[i].Content, err = textfile.Decode(f.Filename, f.Content)
		if err != nil {
			return err
		}
	}
	return nil
}

// project parses the files under the given name; "" uses the name from the files or their directory. found lists
// the keys that a swarm does not honour, including those of inactive services.
func (s *source) project(ctx context.Context, o Options, name string) (project *types.Project, found []finding, err error) {
	details := *s.details
	details.ConfigFiles, details.Environment = slices.Clone(details.ConfigFiles), maps.Clone(s.Environment) // the loader writes to both
	derived := name == ""
	given := !derived
	if derived {
		name = loader.NormalizeProjectName(filepath.Base(s.dir))
	}
	profiles := activeProfiles(o, s.Environment)
	settings := func(l *loader.Options) {
		l.SetProjectName(name, given)
		l.Profiles, l.SkipResolveEnvironment = profiles, true
		s.spellings.observe(l.Interpolate)
	}
	model, err := loader.LoadModelWithContext(ctx, details, settings)
	if err != nil {
		return nil, nil, explain(s.included.named(err))
	}
	if chosen, ok := model["name"].(string); ok {
		name, given = chosen, true
	}
	if name == "" {
		return nil, nil, errors.New("the stack has no name: set it with --name, or with the key name in the file")
	}
	// before the model is consumed
	unmute := s.heard.mute() // only the resolution of the environments knows which variables an env file lacks
	found = slices.Concat(s.found, newTable().find(model), readOtherwise(model["services"], details.Environment))
	unmute()
	if derived {
		found = append(found, renamed(name, s.dir, details.ConfigFiles, details.Environment)...)
	}
	driven(model["secrets"])
	dependencies, err := takeDependencies(model["services"])
	if err == nil {
		profiles = enableServices(profiles, o.Services, model["services"], dependencies)
		project, err = loader.ModelToProject(model, loader.ToOptions(&details, []func(*loader.Options){settings}), details)
	}
	if err == nil {
		err = dependencies.restore(project)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read compose file: %w", err)
	}
	return project, found, nil
}

// driven sets a placeholder file on secrets that come from a driver: the loader requires a source for each secret
// and does not accept a driver as one. The file is never read.
func driven(secrets any) {
	all, _ := secrets.(map[string]any)
	for _, one := range all {
		if s, ok := one.(map[string]any); ok && s["driver"] != nil && s["file"] == nil && s["environment"] == nil {
			s["file"] = os.DevNull
		}
	}
}
